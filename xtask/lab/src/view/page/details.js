// The tabs of the selected host. Its exports, decisions and log always show the present.
// A real host is asked only on a click. Between clicks, only its exports follow the store.
/* global html, update */
/* exported createDetails */
"use strict";

/**
 * @typedef {{title: string, summary: string, rows: {name: string, text: string}[]}} DetailsEntry
 * @typedef {{entries: DetailsEntry[], note: string}} DetailsList
 * @typedef {{log: string[], exports: DetailsList, collects: DetailsList, errors: Record<string, string>,
 *   note: string}} Details
 */

/** @type {(list: DetailsList) => HTMLElement[]} */
const drawEntries = ({ entries, note }) => [
  ...entries.map(({ title, summary, rows }) => html("li", {}, html("code", {}, title), " ", html("span", {}, summary),
    html("dl", {}, ...rows.flatMap(({ name, text }) => [html("dt", {}, name), html("dd", {}, text)])))),
  html("li", { class: "quiet" }, note),
];

/**
 * @param {(id: string) => HTMLElement} part Finds an element of the page.
 * @param {Record<string, string>} headers
 * @param {() => void} onAnswer Called when a real host has answered.
 */
const createDetails = (part, headers, onAnswer) => {
  const log = part("log");
  let host = "";
  // A request starts processes in the node, so none is sent before the reader shows interest.
  let isWanted = false;
  /** @type {Set<string>} */
  const loading = new Set();
  let isStale = false;
  let isReal = false;
  let isClicked = false;
  /** @type {Details | undefined} */
  let answer;

  /** @type {(text: string) => void} */
  const say = (text) => {
    for (const id of ["exports", "collects", "log"]) update(part(id), [html("li", { class: "quiet" }, text)]);
  };

  /** @type {(details: Details, isComplete: boolean) => void} */
  const draw = (details, isComplete) => {
    update(part("exports"), drawEntries(details.exports));
    if (!isComplete) return;
    update(part("collects"), drawEntries(details.collects));

    const lines = details.log.map((line) => html("li", {}, line.replace(/^[\d-]{10}T([\d:]{8})[\d.]*Z/, "$1")));
    const note = lines.length ? "The newest line comes first." : details.note || "This node has not logged anything.";
    update(log, [html("li", { class: "quiet" }, note), ...lines.reverse()]);
    answer = details;
    if (isReal) onAnswer();
  };

  /** Sends one request at a time for each host, so that a slow host delays no other. */
  const refresh = () => {
    isStale = true;
    if (loading.has(host) || !isWanted || !host) return;
    const asked = host;
    loading.add(asked);
    isStale = false;
    const asksHost = isReal && isClicked;
    isClicked = false;
    fetch(`host/${encodeURIComponent(asked)}${asksHost ? "?click" : ""}`, { headers })
      .then((response) => response.json())
      .then((details) => asked === host && draw(details, asksHost || !isReal))
      .catch(() => asked === host && say("The details could not be loaded. Click the host to try again."))
      .finally(() => {
        loading.delete(asked);
        if (isStale) refresh();
      });
  };

  /** @type {(id: string) => void} */
  const open = (id) => {
    for (const tab of part("tabs").children) {
      const panel = part(tab.getAttribute("aria-controls") || "");
      panel.hidden = panel.id !== id;
      tab.setAttribute("aria-pressed", String(!panel.hidden));
    }
    isClicked = id !== "exports";
    isWanted = true;
    refresh();
  };

  part("tabs").addEventListener("click", ({ target }) => {
    const id = target instanceof Element && target.getAttribute("aria-controls");
    if (id) open(id);
  });
  part("player").addEventListener("hostchosen", () => {
    isWanted = true;
    isClicked = true;
    if (isReal && !answer) say("Loading\u2026");
    if (isReal || !loading.has(host)) refresh();
  });

  return {
    /** What the selected host has last answered. */
    answer: () => answer,
    /** @type {(name: string, cluster: Cluster) => void} */
    select(name, { foreign: hasOnlyLog, contact }) {
      isReal = Boolean(contact);
      part("tabs").hidden = hasOnlyLog || !name;
      if (name !== host) {
        host = name;
        answer = undefined;
        isClicked = false;
        say(!name ? "" : isReal ? "Click the host to load this." : "Loading\u2026");
        refresh();
      }
      if (hasOnlyLog && log.hidden) open("log");
    },
    /**
     * An export of any host concerns the selected one too, because its rules decide about it.
     * @type {(steps: Step[]) => void}
     */
    notice(steps) {
      if (isReal || steps.some(({ about = [], go, set }) => about.includes(host) || go.length || set.cluster)) refresh();
    },
  };
};
