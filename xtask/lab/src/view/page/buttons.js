// The live page: reads the steps from the toolkit, and has the banners, the buttons and the selected host.
/* global UNFILTERED_MAX, html, counted, listed, roleOf, update, isAtWork, localAddress, portLink, createPlayer, createDetails */
"use strict";

/** The toolkit sends a line every 15 s. After this many milliseconds without one, it is gone. */
const SILENCE = 30000;
/** The pause before the page connects again, in milliseconds. */
const RETRY = 2000;
const headers = { Authorization: `Bearer ${location.hash.slice(1)}` };

/** @type {(id: string) => HTMLElement} */
const part = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

// The tour shows this page in a narrow frame beside the book, and in the book's theme.
const options = new URLSearchParams(location.search);
const isBeside = options.has("beside");
const theme = options.get("theme");
document.body.classList.toggle("beside", isBeside);
if (theme === "dark" || theme === "light") document.documentElement.style.colorScheme = theme;

const details = createDetails(part, headers, () => player.redraw());

/** @type {(id: string, buttons?: Button[]) => void} */
const drawButtons = (id, buttons = []) => update(part(id), buttons.map(({ word, node, label, command }, at) =>
  html("button", { "data-key": at, "data-word": word, "data-node": node, "title": command && `cargo xtask ${command}` }, label)));

/** @type {(id: string, banner?: Banner) => void} */
const drawBanner = (id, banner) => {
  part(id).className = `banner ${banner ? banner.tone : ""}`;
  const lines = banner && banner.lines ? [html("pre", {}, banner.lines.join("\n"))] : [];
  update(part(id), banner ? [html("b", {}, banner.title), ...lines] : []);
};

/** @type {(described: Described, hosts: Described[]) => HTMLElement[]} */
const drawFacts = ({ name, host, site }, hosts) => {
  const collectors = hosts.filter((it) => (it.site.sources || []).includes(name)).map((it) => it.name);
  const facts = [["Roles", listed(site.roles)], ["Groups", listed(site.groups)],
    ["Collects from", listed(site.sources)], ["Collected by", listed(collectors)]];
  const items = facts.filter(([, text]) => text).map(([title, text]) => html("li", {}, html("span", {}, `${title} `), text));
  if (site.ports && !host.down) items.push(html("li", {}, html("span", {}, "Ports"), ...site.ports.map(portLink)));
  return items;
};

/**
 * Says what the list of a real host's resources leaves out.
 * @type {(described: Described) => string}
 */
const explainRealHost = ({ host, health, resources }) => {
  const answer = details.answer();
  if (health.kind === "unknown") return "The state of this host is unknown.";
  if (host.down) return "The agent of this host is not connected to the cluster.";
  if (!resources.length) return health.kind === "failed" ? `This host reports a problem: ${health.text}.` : "No resource has failed.";
  if (answer && resources.every(([id]) => answer.errors[id])) return "";
  return answer && answer.note || "Click the host to load its errors.";
};

/** @type {(described: Described | undefined, hosts: Described[], isReal: boolean) => void} */
const drawHost = (described, hosts, isReal) => {
  part("selected").hidden = !described;
  if (!described) return ["who", "host-buttons", "facts", "waits", "resources"].forEach((id) => update(part(id), []));
  const { name, host, runs, health } = described;
  const { errors } = isReal && details.answer() || { errors: undefined };
  const isUnknown = host.down || health.kind === "unknown";
  update(part("facts"), drawFacts(described, hosts));
  update(part("waits"), (!isUnknown && described.site.waits || []).map((reason) => html("li", {}, reason)));

  const resources = [...described.resources];
  // The answer of a real host can have failures that the store does not name.
  if (errors && described.site.problem && (host.more || !resources.length)) {
    const unnamed = Object.keys(errors).filter((id) => resources.every(([known]) => known !== id));
    for (const id of unnamed) resources.push([id, { state: "failed" }]);
  }
  resources.sort(([, one], [, other]) => Number(other.state === "failed") - Number(one.state === "failed"));
  if (runs.rejected) resources.unshift([runs.file ? "graph file" : "deploy", { state: "failed", error: runs.rejected }]);
  update(part("who"), [new Text(name), html("span", {}, ` ${roleOf(host)}${host.reason ? `: ${host.reason}` : ""}`)]);
  drawButtons("host-buttons", host.buttons);
  const rows = resources.map(([id, { state, from, others, error = errors && errors[id] }]) => {
    const origin = from && (others ? counted(others + 1, "host") : from);
    const words = `${state.replace("-", " ")}${origin ? `, from ${origin}` : ""}${error ? `: ${error}` : ""}`;
    return html("li", { class: isUnknown ? "" : state }, html("code", {}, id), html("span", {}, isUnknown ? "unknown" : words));
  });
  const unlisted = (host.more || 0) - (isReal ? resources.length - described.resources.length : 0);
  const more = unlisted > 0 ? `and ${unlisted} more${isReal ? " that have failed or are blocked" : ""}` : "";
  const note = isReal ? explainRealHost(described) : rows.length ? "" : "This host has no resources.";
  update(part("resources"), [...rows, ...[more, note].filter(Boolean).map((text) => html("li", { class: "quiet" }, text))]);
};

/** @type {(hasPage: boolean) => Promise<void>} */
const drawPageLink = async (hasPage) => {
  const link = part("web-page");
  if (link.hidden !== hasPage) return;
  link.hidden = !hasPage;
  if (!hasPage) return;

  // A new cluster with the same name may have other ports.
  const address = await fetch("web-address", { headers }).then((response) => response.json()).catch(() => null);
  if (!address) return link.removeAttribute("href");
  const [host, port] = address.split(":");
  link.setAttribute("href", host === "127.0.0.1" ? localAddress(Number(port)) : `http://${address}/`);
};

/** The tab's title says whether something needs attention. */
const drawTitle = (/** @type {Cluster} */ { name, lacks_quorum: lacksQuorum }, /** @type {Described[]} */ hosts) => {
  const problems = hosts.filter(({ isProblem }) => isProblem).length;
  let state = problems ? `\u2715 ${counted(problems, "problem")}` : "\u2713";
  if (lacksQuorum) state = "\u2715 no quorum";
  else if (hosts.every(({ health }) => health.kind === "unknown")) state = "?";
  document.title = `${state} \u00b7 ${name} \u00b7 quorate`;
};

const player = createPlayer(part("player"), (picture, hosts, selected) => {
  /** @type {Cluster} */
  const cluster = picture.get("cluster");
  const { name, leader, voters, buttons, storeless, contact } = cluster;
  drawTitle(cluster, hosts);
  part("name").textContent = name;
  part("summary").textContent = storeless || (contact && (contact !== "live" || !voters[1])) ? ""
    : `${voters[0]} of ${counted(voters[1], "voter")}, ${leader ? `${leader} is the leader` : "no leader"}`;
  // The nodes of `dev` look like those of other software until their agents start.
  details.select(selected, { ...cluster, foreign: cluster.foreign && !isAtWork(picture) });
  drawHost(hosts.find((host) => host.name === selected), hosts, Boolean(contact));
  part("log-tab").textContent = contact ? "Events" : "Log";
  drawPageLink(Boolean(cluster.page));
  drawButtons("cluster-buttons", buttons);
  // Many hosts need the whole left column.
  const column = part("player").children[hosts.length > UNFILTERED_MAX ? 1 : 0];
  if (part("selected").parentElement !== column) column.append(part("selected"));
});

document.body.addEventListener("click", async ({ target, detail }) => {
  const button = target instanceof Element && target.closest("[data-word]");
  // The second click of a double click could hit the button that undoes the first.
  if (!(button instanceof HTMLElement) || detail > 1 || document.body.hasAttribute("aria-busy")) return;
  const { word, node } = button.dataset;
  part("host-answer").textContent = part("cluster-answer").textContent = "";
  const output = part(node ? "host-answer" : "cluster-answer");
  output.textContent = `${button.title || button.textContent} \u2026`;
  document.body.setAttribute("aria-busy", "true");
  player.goLive();
  const answer = await fetch("act", { method: "POST", headers, body: JSON.stringify({ word, node }) })
    .then((response) => response.text()).catch(() => "The toolkit is not responding.");
  output.textContent = answer;
  document.body.removeAttribute("aria-busy");
});

/** For each way to be out of touch: the word in the header, and the warning. */
const OUTAGES = new Map([
  ["no-quorum", ["no quorum", "The cluster has lost quorum, so the state of the hosts is unknown."]],
  ["lost", ["connection lost", "The connection to the cluster is lost, so the state of the hosts is unknown."]],
  ["no-server", ["disconnected", "This page has lost its connection. Check that its command is still running in your terminal."]],
  ["no-token", ["disconnected", "This link is not valid. Open the one shown in your terminal."]],
]);

/**
 * The newest state of the cluster. Warnings and banners ignore which step the reader looks at.
 * @type {{contact?: string, why?: string}}
 */
let present = {};

/** @type {(state: typeof present) => void} */
const report = ({ contact = "live", why }) => {
  const [word, title] = OUTAGES.get(contact) || ["connected", ""];
  update(part("connection"), [new Text(word)]);
  part("connection").classList.toggle("lost", Boolean(title));
  document.body.classList.toggle("stale", Boolean(title));
  drawBanner("outage", title ? { tone: "mistake", title, lines: why ? [why] : undefined } : undefined);
  player.setOutOfTouch(Boolean(title));
};

/**
 * Reads the steps after the one with the number `after`, and connects again if the stream ends.
 * @type {(after: number) => Promise<void>}
 */
const follow = async (after) => {
  const connection = new AbortController();
  let [last, rest, watchdog] = [after, "", 0];
  try {
    const response = await fetch(`steps?after=${after}`, { headers, signal: connection.signal });
    if (!response.ok || !response.body) return report({ contact: "no-token" });
    report(present);
    const [reader, decoder] = [response.body.getReader(), new TextDecoder()];
    for (let piece = await reader.read(); !piece.done; piece = await reader.read()) {
      clearTimeout(watchdog);
      watchdog = window.setTimeout(() => connection.abort(), SILENCE);
      const lines = (rest + decoder.decode(piece.value, { stream: true })).split("\n");
      rest = lines.pop() || "";
      /** @type {Step[]} */
      const steps = lines.filter(Boolean).map((line) => JSON.parse(line));
      if (!steps.length) continue;
      last = steps[steps.length - 1].n;
      player.add(steps);
      details.notice(steps);
      for (const { set } of steps) {
        if (set.cluster) present = /** @type {Cluster} */ (set.cluster);
        if (set.banner) drawBanner("banner", /** @type {Banner} */ (set.banner));
      }
      report(present);
    }
  } catch (error) {
    if (!(error instanceof TypeError || error instanceof DOMException)) throw error;
  }
  clearTimeout(watchdog);
  connection.abort();
  report({ contact: "no-server" });
  setTimeout(() => follow(last), RETRY);
};
addEventListener("hashchange", () => location.reload());
follow(0);
