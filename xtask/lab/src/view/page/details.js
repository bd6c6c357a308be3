// The tabs of the selected host. Its exports, decisions and log always show the present.
/* global html, update */
/* exported createDetails */
"use strict";

/**
 * @typedef {{title: string, summary: string, rows: {name: string, text: string}[]}} DetailsEntry
 * @typedef {{entries: DetailsEntry[], note: string}} DetailsList
 * @typedef {{log: string[], exports: DetailsList, collects: DetailsList}} Details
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
 */
const createDetails = (part, headers) => {
  const log = part("log");
  let host = "";
  // A request starts processes in the node, so none is sent before the reader shows interest.
  let isWanted = false;
  /** @type {Set<string>} */
  const loading = new Set();
  let isStale = false;

  /** @type {(text: string) => void} */
  const say = (text) => {
    for (const id of ["exports", "collects", "log"]) update(part(id), [html("li", { class: "quiet" }, text)]);
  };

  /** @type {(details: Details) => void} */
  const draw = (details) => {
    update(part("exports"), drawEntries(details.exports));
    update(part("collects"), drawEntries(details.collects));

    const isAtEnd = log.scrollTop + log.clientHeight >= log.scrollHeight - 4;
    const lines = details.log.map((line) => html("li", {}, line.replace(/^[\d-]{10}T([\d:]{8})[\d.]*Z/, "$1")));
    update(log, lines.length ? lines : [html("li", { class: "quiet" }, "This node has not logged anything.")]);
    if (isAtEnd) log.scrollTop = log.scrollHeight;
  };

  /** Sends one request at a time for each host, so that a slow host delays no other. */
  const refresh = () => {
    isStale = true;
    if (loading.has(host) || !isWanted || !host) return;
    const asked = host;
    loading.add(asked);
    isStale = false;
    fetch(`host/${encodeURIComponent(asked)}`, { headers })
      .then((response) => response.json())
      .then((details) => asked === host && draw(details))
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
    log.scrollTop = log.scrollHeight;
    isWanted = true;
    refresh();
  };

  part("tabs").addEventListener("click", ({ target }) => {
    const id = target instanceof Element && target.getAttribute("aria-controls");
    if (id) open(id);
  });
  part("player").addEventListener("hostchosen", () => {
    isWanted = true;
    if (!loading.has(host)) refresh();
  });

  return {
    /** @type {(name: string, hasOnlyLog: boolean) => void} */
    select(name, hasOnlyLog) {
      part("tabs").hidden = hasOnlyLog || !name;
      if (name !== host) {
        host = name;
        say(name ? "Loading\u2026" : "");
        refresh();
      }
      if (hasOnlyLog && log.hidden) open("log");
    },
    /**
     * An export of any host concerns the selected one too, because its rules decide about it.
     * @type {(steps: Step[]) => void}
     */
    notice(steps) {
      if (steps.some(({ about = [], go, set }) => about.includes(host) || go.length || set.cluster)) refresh();
    },
  };
};
