// The live page: reads the steps from the toolkit, and has the two regions with buttons.
/* global html, below, counted, roleOf, update, createPlayer, createDetails */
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

const details = createDetails(part, headers);

/** @type {(id: string, buttons?: Button[]) => void} */
const drawButtons = (id, buttons = []) => update(part(id), buttons.map(({ word, node, label, command }, at) =>
  html("button", { "data-key": at, "data-word": word, "data-node": node, "title": `cargo xtask ${command}` },
    label, html("code", {}, command))));

/** @type {Listener} */
const drawHost = (picture, name) => {
  /** @type {Host} */
  const host = picture.get(`host/${name}`) || { role: "The nodes will appear here." };
  /** @type {Runs} */
  const runs = picture.get(`runs/${name}`) || {};
  /** @type {[string, Resource][]} */
  const resources = below(picture, `resource/${name}/`);
  resources.sort(([, one], [, other]) => Number(other.state === "failed") - Number(one.state === "failed"));
  if (runs.rejected) resources.unshift([runs.file ? "graph file" : "deploy", { state: "failed", error: runs.rejected }]);
  update(part("who"), [new Text(name), html("span", {}, ` ${roleOf(host)}${host.reason ? `: ${host.reason}` : ""}`)]);
  drawButtons("host-buttons", host.buttons);
  const rows = resources.map(([id, { state, from, error }]) => {
    const words = `${state.replace("-", " ")}${from ? `, from ${from}` : ""}${error ? `: ${error}` : ""}`;
    return html("li", { class: host.down ? "" : state }, html("code", {}, id), html("span", {}, host.down ? "unknown" : words));
  });
  const note = host.more ? `and ${host.more} more` : name && !rows.length ? "This host has no resources." : "";
  update(part("resources"), [...rows, html("li", { class: "quiet" }, note)]);
};

/** @type {(picture: Picture, id: string, deploy: Deploy) => HTMLElement} */
const drawDeploy = (picture, id, { state, step, steps = [], message, error }) => {
  const chips = steps.map((hosts, at) => {
    const isDone = hosts.length && (at + 1 < step || (!error && state !== "running"));
    const isOpen = !isDone && at + 1 === step;
    const [kind, sign] = isDone ? ["done", " \u2713"] : isOpen && error ? ["failed", " \u2715"]
      : isOpen && state !== "rolled back" ? ["running", " \u2026"] : ["", ""];
    const names = hosts.length > 3 ? counted(hosts.length, "host") : hosts.join(", ") || `step ${at + 1}`;
    return html("span", { class: `step ${kind}`, title: `step ${at + 1}: ${kind || "not reached"}` }, names + sign);
  });
  const count = below(picture, "runs/").filter(([, runs]) => runs.id === Number(id)).length;
  const isOver = state === "rolled back";
  const result = isOver ? state : count ? `on ${counted(count, "host")}` : state === "done" ? "replaced" : "";
  return html("li", {}, html("b", {}, `deploy ${id}`), ...chips, message || "", html("em", {}, result), error ? html("p", {}, error) : "");
};

const player = createPlayer(part("player"), (picture, selected) => {
  /** @type {Cluster} */
  const { name, leader, voters, buttons, storeless, foreign } = picture.get("cluster");
  document.title = `quorate: ${name}`;
  part("name").textContent = name;
  part("summary").textContent = storeless ? ""
    : `${voters[0]} of ${counted(voters[1], "voter")}, ${leader ? `${leader} is the leader` : "no leader"}`;
  drawHost(picture, selected);
  details.select(selected, Boolean(foreign));
  document.body.classList.toggle("storeless", Boolean(storeless));
  drawButtons("deploy-buttons", buttons);
  const deploys = below(picture, "deploy/").reverse().map(([id, deploy]) => drawDeploy(picture, id, deploy));
  update(part("deploys"), deploys);
  part("deploys-title").textContent = deploys.length ? "Deploys" : "Something to try";
  // Beside a book, the text says what to try.
  part("deploys-section").hidden = !deploys.length && (isBeside || !buttons);
});

part("player").addEventListener("click", async ({ target, detail }) => {
  const button = target instanceof Element && target.closest("[data-word]");
  // The second click of a double click could hit the button that undoes the first.
  if (!(button instanceof HTMLElement) || detail > 1 || document.body.hasAttribute("aria-busy")) return;
  const { word, node } = button.dataset;
  part("host-answer").textContent = part("deploy-answer").textContent = "";
  document.body.setAttribute("aria-busy", "true");
  player.goLive();
  const answer = await fetch("act", { method: "POST", headers, body: JSON.stringify({ word, node }) })
    .then((response) => response.text()).catch(() => "The toolkit is not responding.");
  part(node ? "host-answer" : "deploy-answer").textContent = answer;
  document.body.removeAttribute("aria-busy");
});

/** @type {(text: string, isLost: boolean) => void} */
const report = (text, isLost) => {
  part("connection").textContent = text;
  part("connection").classList.toggle("lost", isLost);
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
    if (!response.ok || !response.body) return report("This link is not valid. Open the one shown in your terminal.", true);
    report("connected", false);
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
    }
  } catch (error) {
    if (!(error instanceof TypeError || error instanceof DOMException)) throw error;
  }
  clearTimeout(watchdog);
  connection.abort();
  report("disconnected", true);
  setTimeout(() => follow(last), RETRY);
};
addEventListener("hashchange", () => location.reload());
follow(0);
