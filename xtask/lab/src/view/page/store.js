// Draws the store as a band: its voters, a row for each deploy, and a row for each export.
/* global html, update, below, counted, isStoreStuck */
/* exported drawStore, isCounting */
"use strict";

/** Older deploys have a row only while a host runs them. */
const DEPLOY_ROWS_MAX = 2;
/** A longer rollout shows only the steps around its present one. */
const DEPLOY_STEPS_MAX = 6;
/** More exports are folded, until the reader asks for all of them. */
const EXPORT_ROWS_MAX = 6;

/** @type {(seconds: number) => string} */
const duration = (seconds) => {
  if (seconds < 120) return `${seconds}\u00a0s`;
  return seconds < 7200 ? `${Math.round(seconds / 60)}\u00a0min` : `${Math.round(seconds / 3600)}\u00a0h`;
};

/**
 * Whether the lifetime of some export is running out at the time `now`.
 * @type {(picture: Picture, now: number) => boolean}
 */
const isCounting = (picture, now) => !isStoreStuck(picture.get("cluster"))
  && [...picture].some(([key, value]) => key.startsWith("export/") && value.expires > now);

/** @type {(moment: Moment) => {state: string, text: string}} */
const storeCondition = ({ picture, isStale }) => {
  /** @type {Cluster} */
  const cluster = picture.get("cluster");
  const [up, all] = cluster.voters;
  const halted = "The store accepts no writes, and no export expires.";
  if (cluster.lacks_quorum) return { state: "halted", text: `No quorum: ${up} of ${all} voters. ${halted}` };
  if (cluster.contact === "no-quorum") return { state: "halted", text: `No quorum. ${halted}` };
  if (isStale) return { state: "unknown", text: "Its state is unknown. This is what it held last." };
  if (isStoreStuck(cluster)) return { state: "electing", text: "The voters are electing a leader." };
  return { state: "live", text: all ? "etcd: each voter has a copy" : "etcd" };
};

/** @type {(moment: Moment) => HTMLElement[]} */
const voterChips = ({ hosts, isStale }) => hosts.filter(({ host }) => host.votes).map(({ name, host, health }) => {
  const isAway = !isStale && (host.down || host.isolated);
  const words = isAway ? health.text : host.election === "candidate" ? "asks for votes" : host.election || "voter";
  return html("li", { class: isAway ? "away" : !isStale && host.election || "" }, html("b", {}, name), ` ${words}`);
});

/** @type {(moment: Moment, deploy: Deploy, running: Described[]) => HTMLElement[]} */
const deploySteps = ({ picture }, { state, step, steps = [], error }, running) => {
  // A host can fail after its step has succeeded.
  const failing = running.filter(({ health }) => health.kind === "failed").map(({ name }) => name);
  if (steps.length === 1 && state === "done" && !failing.length) return [];

  const chips = steps.map((members, at) => {
    const isReached = members.length || picture.get("cluster").contact;
    const isDone = isReached && (at + 1 < step || (at + 1 === step && state === "done"));
    const isOpen = !isDone && at + 1 === step;
    const failures = members.filter((name) => failing.includes(name)).length;
    const names = members.length > 3 ? counted(members.length, "host") : members.join(", ") || `step ${at + 1}`;

    let [kind, sign] = ["", ""];
    if (failures && failures < members.length) [kind, sign] = ["failed", `: ${failures} failed`];
    else if (failures || (isOpen && error)) [kind, sign] = ["failed", " \u2715"];
    else if (isDone) [kind, sign] = ["done", " \u2713"];
    else if (isOpen && state !== "rolled back") [kind, sign] = ["running", " \u2026"];
    return html("span", { class: `step ${kind}`, title: `step ${at + 1}: ${kind || "not reached"}` }, names + sign);
  });
  if (chips.length <= DEPLOY_STEPS_MAX) return chips;
  return [...chips.slice(Math.max(0, step - 2), step + 1), html("span", {}, `(step ${step} of ${chips.length})`)];
};

/** @type {(moment: Moment, id: string, deploy: Deploy) => HTMLElement} */
const deployRow = (moment, id, deploy) => {
  const { state, message = "", error = "" } = deploy;
  const running = moment.hosts.filter(({ runs }) => runs.id === Number(id));
  const title = html("b", {}, `deploy ${id}`);
  // The failure of a replaced deploy is history, and must not look like a present problem.
  if (!running.length && moment.hosts.some(({ runs }) => (runs.id || 0) > Number(id))) {
    const outcome = state === "rolled back" ? state : error ? "failed, then replaced" : "replaced";
    return html("li", { class: "over", title: error }, title, message, html("em", {}, outcome));
  }

  const count = running.filter(({ host }) => !host.down).length;
  const outcome = state === "rolled back" ? state : count ? `on ${counted(count, "host")}` : "";
  return html("li", { class: moment.previous.has(`deploy/${id}`) ? "" : "fresh" }, title, ...deploySteps(moment, deploy, running),
    message || html("span", { class: "quiet" }, "a copy of the site"), html("em", {}, outcome), error && html("p", {}, error));
};

/** @type {(moment: Moment) => HTMLElement[]} */
const deployRows = (moment) => below(moment.picture, "deploy/").reverse()
  .filter(([id], at) => at < DEPLOY_ROWS_MAX || moment.hosts.some(({ runs }) => runs.id === Number(id)))
  .map(([id, deploy]) => deployRow(moment, id, deploy));

/**
 * The remaining lifetime of an export, as words and as a bar.
 * @type {(stored: StoredExport, state: string, now: number) => HTMLElement}
 */
const exportClock = ({ lifetime, permanent, expires }, state, now) => {
  if (!lifetime) return html("span", { class: "clock" }, permanent ? "permanent" : "");
  let [kind, text, share] = ["renewed", `${duration(lifetime)}, renewed`, 1];
  if (state === "unknown") {
    [kind, text] = ["stopped", "unknown"];
  } else if (state !== "live") {
    [kind, text] = ["stopped", "clock stopped"];
  } else if (expires) {
    const left = Math.max(0, Math.min(lifetime, (expires - now) / 1000));
    [kind, text, share] = ["running", left ? `expires in ${duration(Math.ceil(left))}` : "about to expire", left / lifetime];
  }
  const bar = html("span", { class: "bar" });
  bar.style.setProperty("--share", share.toFixed(2));
  return html("span", { class: `clock ${kind}`, title: "An export expires if its host stops renewing it." }, text, bar);
};

/**
 * Gives the exports with the same name one row. Those that are running out stay apart, and come first.
 * @type {(all: StoredExport[]) => StoredExport[][]}
 */
const foldExports = (all) => {
  /** @type {Map<string, StoredExport[]>} */
  const rows = new Map();
  const expiring = all.filter(({ expires }) => expires);
  for (const stored of [...expiring, ...all.filter(({ expires }) => !expires)]) {
    const key = `${stored.id} ${stored.expires && (expiring.length < EXPORT_ROWS_MAX ? stored.from : "expiring")}`;
    rows.set(key, [...rows.get(key) || [], stored]);
  }
  return [...rows.values()].slice(0, EXPORT_ROWS_MAX);
};

/** @type {(moment: Moment, same: StoredExport[], state: string, now: number) => HTMLElement} */
const exportRow = ({ previous }, same, state, now) => {
  const [first] = same;
  /** @type {(stored: StoredExport) => boolean} */
  const isFresh = ({ from, id, value }) => !previous.has(`export/${from}/${id}`) || previous.get(`export/${from}/${id}`).value !== value;
  const values = [...new Set(same.map(({ value }) => value).filter(Boolean))].slice(0, EXPORT_ROWS_MAX).join(" \u00b7 ");
  const value = values || !first.private ? html("code", { class: "value", title: values }, values) : html("span", { class: "value quiet" }, "private");
  return html("li", { "class": same.some(isFresh) ? "fresh" : "", "data-from": same.map(({ from }) => from).join(" ") },
    html("b", {}, same.length > 1 ? counted(same.length, "host") : first.from), html("code", { class: "id", title: first.id }, first.id),
    value, exportClock(first, state, now));
};

/** @type {(kind: string, title: string, rows: HTMLElement[], more?: HTMLElement | string) => HTMLElement} */
const shelf = (kind, title, rows, more = "") => html("div", { class: `shelf ${kind}` }, html("span", { class: "label" }, title),
  html("ol", { "aria-label": title }, ...rows.length ? rows : [html("li", { class: "none" }, "none")]), more);

/** @type {(band: HTMLElement, moment: Moment, now: number, isUnfolded: boolean) => void} */
const drawStore = (band, moment, now, isUnfolded) => {
  band.hidden = Boolean(moment.picture.get("cluster").storeless);
  if (band.hidden) return update(band, []);
  const { state, text } = storeCondition(moment);
  band.setAttribute("data-state", state);

  /** @type {StoredExport[]} */
  const exports = below(moment.picture, "export/").map(([, stored]) => stored);
  const areMany = exports.length > EXPORT_ROWS_MAX;
  const rows = areMany && !isUnfolded ? foldExports(exports) : exports.map((stored) => [stored]);
  const more = html("button", { "class": "more", "data-key": "more", "aria-expanded": isUnfolded },
    isUnfolded ? "Show fewer" : `Show all ${exports.length} exports`);

  // Hosts that apply their own graph files take no deploys.
  const deploys = deployRows(moment);
  const hasDeploys = deploys.length || !exports.length;
  update(band, [
    html("div", { class: "head" }, html("b", {}, "The store"), html("span", { class: "condition" }, text),
      html("ul", { "class": "voters", "aria-label": "Voters" }, ...voterChips(moment))),
    hasDeploys ? shelf("deploys", "Deploys", deploys) : html("div"),
    shelf("exports", "Exports", rows.map((same) => exportRow(moment, same, state, now)), areMany ? more : ""),
  ], true);
};
