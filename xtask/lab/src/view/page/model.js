// Reads a picture, which is the sum of some steps, and has the helpers that all drawing shares.
// Text from hosts only ever becomes text nodes.
/* exported html, svg, update, below, counted, listed, roleOf, isStoreStuck, hostsOf, problemsFirst */
"use strict";

/**
 * The values of a picture's keys. A field that is false or empty is left out.
 * @typedef {{word: string, node: string, label: string, command: string}} Button
 * @typedef {{name: string, leader?: string, voters: number[], lacks_quorum?: boolean, focus?: string,
 *   storeless?: boolean, foreign?: boolean, contact?: string, why?: string, page?: boolean,
 *   buttons?: Button[]}} Cluster The key `cluster`. Only a real cluster has `contact`. With `page`, h1 serves the first site.
 * @typedef {{role: string, election?: string, reason?: string, down?: boolean, trouble?: boolean,
 *   votes?: boolean, isolated?: boolean, more?: number, buttons?: Button[]}} Host The keys `host/H`.
 * @typedef {{id?: number, file?: boolean, rejected?: string}} Runs The keys `runs/H`.
 * @typedef {{state: string, from?: string, others?: number, error?: string}} Resource The keys `resource/H/ID`.
 * @typedef {{state: string, step: number, steps?: string[][], message?: string, error?: string}}
 *   Deploy The keys `deploy/N`.
 * @typedef {{from: string, id: string, value?: string, private?: boolean, lifetime?: number, permanent?: boolean,
 *   expires?: number}} StoredExport The keys `export/H/ID`. It has `expires` while its host does not renew it.
 * @typedef {{host: string, port: number, local: number, scheme?: string}} Port
 * @typedef {{id: string, path: string, lines?: string[], from?: string[], others?: number}} CollectedFile
 * @typedef {{roles?: string[], groups?: string[], sources?: string[], drained?: boolean, paused?: boolean,
 *   busy?: boolean, problem?: string, waits?: string[], ports?: Port[], files?: CollectedFile[]}} Site The keys `site/H`.
 * @typedef {{tone: string, title: string, lines?: string[]}} Banner The key `banner`.
 * @typedef {{filter: string, isStale: boolean}} Viewpoint
 *   What the reader looks for, and whether the picture may be out of date.
 * @typedef {ReturnType<typeof describe>} Described
 * @typedef {Map<string, any>} Picture
 * @typedef {{picture: Picture, previous: Picture, hosts: Described[], isStale: boolean}} Moment
 *   All that a drawing needs. What differs from the picture of the step before is highlighted.
 * @typedef {Record<string, string | number | boolean>} Attributes
 */

/** A longer list of names is shortened. */
const NAMES_MAX = 6;
/** The kinds of health, the most urgent first. */
const HEALTH_ORDER = ["failed", "down", "isolated", "drained", "paused", "busy", "unknown", "healthy"];
/** What an agent means by the word for its problem. */
const HOST_PROBLEMS = new Map([
  ["store", "the store was replaced"],
  ["graph", "rejects its graph file"],
  ["stale", "part of the site has an error"],
  ["resources", "a resource is failing or blocked"],
  ["exports", "an export is missing or not applied"],
  ["undo", "an undo is held"],
]);

/** @type {<T extends Element>(made: T, attributes: Attributes, inner: (Node | string)[]) => T} */
const filled = (made, attributes, inner) => {
  for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, String(value));
  made.append(...inner);
  return made;
};
/** @type {(tag: string, attributes?: Attributes, ...inner: (Node | string)[]) => HTMLElement} */
const html = (tag, attributes = {}, ...inner) => filled(document.createElement(tag), attributes, inner);
/** @type {(tag: string, attributes?: Attributes, ...inner: (Node | string)[]) => SVGElement} */
const svg = (tag, attributes = {}, ...inner) =>
  filled(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, inner);

/**
 * Replaces the children that differ. The keyboard's focus stays on the element with the same key.
 * With `isDeep`, only their differing parts are replaced, so that a click on another part is not lost.
 * @type {(parent: Element, children: Node[], isDeep?: boolean) => void}
 */
const update = (parent, children, isDeep = false) => {
  const focused = parent.contains(document.activeElement) && document.activeElement;
  const key = focused && focused.getAttribute("data-key");
  const old = [...parent.childNodes];
  children.forEach((child, at) => {
    const present = old[at];
    if (!present) return parent.append(child);
    if (present.isEqualNode(child)) return;
    if (isDeep && present instanceof Element && present.cloneNode().isEqualNode(child.cloneNode())) update(present, [...child.childNodes], true);
    else present.replaceWith(child);
  });
  old.slice(children.length).forEach((child) => child.remove());
  const same = key && parent.querySelector(`[data-key="${CSS.escape(key)}"]`);
  if (same instanceof HTMLElement || same instanceof SVGElement) same.focus({ preventScroll: true });
};

const byName = new Intl.Collator("en", { numeric: true }).compare;
/**
 * The values whose keys start with `prefix`, each with the rest of its key.
 * @type {(picture: Picture, prefix: string) => [string, any][]}
 */
const below = (picture, prefix) => {
  const keys = [...picture.keys()].filter((key) => key.startsWith(prefix)).sort(byName);
  return keys.map((key) => [key.slice(prefix.length), picture.get(key)]);
};
/** @type {(count: number, noun: string) => string} */
const counted = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;
/** @type {(names?: string[], others?: number) => string} */
const listed = (names = [], others = 0) => {
  const first = [...names].sort(byName).slice(0, NAMES_MAX);
  const rest = names.length - first.length + others;
  return rest ? `${first.join(", ")} and ${rest} more` : first.join(", ");
};
/** @type {(host: Host) => string} */
const roleOf = (host) => host.election === "candidate" ? "asks for votes" : host.election || host.role;

/** @type {(cluster: Cluster) => boolean} */
const isStoreStuck = ({ contact, leader, storeless }) => contact ? contact !== "live" : !leader && !storeless;

/**
 * The one thing that an operator should know about a host.
 * @type {(cluster: Cluster, host: Host, site: Site, runs: Runs, resources: [string, Resource][]) => {kind: string, text: string}}
 */
const healthOf = (cluster, host, site, runs, resources) => {
  const failed = resources.filter(([, it]) => it.state === "failed").map(([id]) => id);
  /** @type {(state: string) => boolean} */
  const has = (state) => resources.some(([, it]) => it.state === state);

  if (host.down) return { kind: "down", text: host.role };
  if (host.isolated) return { kind: "isolated", text: "cut off" };
  if (host.role === "blocked") return { kind: "failed", text: host.role };
  if (cluster.lacks_quorum) return { kind: "isolated", text: "no quorum" };
  if (host.trouble) return { kind: "isolated", text: cluster.leader ? "reconnecting" : host.role };
  if (failed.length) return { kind: "failed", text: `${failed[0]}${failed.length > 1 ? " and others" : ""} failed` };
  if (runs.rejected) return { kind: "failed", text: runs.file ? "rejects its graph file" : "rejects a deploy" };
  if (site.problem) return { kind: "failed", text: HOST_PROBLEMS.get(site.problem) || site.problem };
  if (site.paused) return site.drained ? { kind: "drained", text: "drained, paused" } : { kind: "paused", text: "paused" };
  if (host.role === "starting") return { kind: "busy", text: host.role };
  if (["no agent", "running", "removed"].includes(host.role)) return { kind: "unknown", text: host.role };
  if (site.busy || has("running") || has("pending")) return { kind: "busy", text: site.waits && !has("running") ? "waiting" : "applying" };
  if (site.drained) return { kind: "drained", text: "drained" };
  if (has("blocked")) return { kind: "busy", text: "waiting" };
  return { kind: "healthy", text: has("would-change") ? "healthy, with drift" : "healthy" };
};

/**
 * Collects what each drawing of a host shows.
 * @param {Picture} picture
 * @param {string} name
 * @param {Viewpoint} viewpoint
 */
const describe = (picture, name, { filter, isStale }) => {
  /** @type {Site} */
  const site = picture.get(`site/${name}`) || {};
  /** @type {Host} */
  const host = picture.get(`host/${name}`);
  /** @type {Runs} */
  const runs = picture.get(`runs/${name}`) || {};
  /** @type {[string, Resource][]} */
  const resources = below(picture, `resource/${name}/`);
  const states = resources.map(([, it]) => host.down || isStale ? "unknown" : it.state);
  const failures = states.filter((it) => it === "failed").length + (runs.rejected && !host.down ? 1 : 0);
  const source = runs.id ? `deploy ${runs.id}` : runs.file ? "local file" : "";

  const health = isStale ? { kind: "unknown", text: "unknown" } : healthOf(picture.get("cluster"), host, site, runs, resources);
  const isProblem = ["failed", "down", "isolated"].includes(health.kind);
  const standsOut = isProblem || health.kind === "drained" || health.kind === "paused";
  const words = [name, ...site.roles || [], ...site.groups || [], host.role, roleOf(host), source, health.kind, health.text];
  const searched = [...words, isProblem ? "problems" : ""].join("\n").toLowerCase();
  const isWanted = filter.toLowerCase().split(",").some((part, at) => (!at || part.trim()) && searched.includes(part.trim()));

  // The store of a real cluster lists only the resources that have failed.
  const count = !picture.get("cluster").contact && counted(resources.length + (host.more || 0), "resource");
  const label = [name, roleOf(host), source, count, failures ? `${failures} failed` : health.text];
  const attributes = {
    "class": "host",
    "data-key": name,
    "data-host": name,
    "aria-pressed": false,
    "aria-label": [...new Set(label)].filter(Boolean).join(", "),
  };
  return { name, host, site, runs, resources, source, health, isProblem, standsOut, isWanted, attributes };
};

/** @type {(picture: Picture, viewpoint: Viewpoint) => Described[]} */
const hostsOf = (picture, viewpoint) => below(picture, "host/").map(([name]) => describe(picture, name, viewpoint));

/**
 * A host that is only busy keeps its place, or a deploy would shuffle all of them.
 * @type {(hosts: Described[]) => Described[]}
 */
const problemsFirst = (hosts) => {
  /** @type {(host: Described) => number} */
  const rank = ({ health }) => Math.min(HEALTH_ORDER.indexOf(health.kind), HEALTH_ORDER.indexOf("busy"));
  return [...hosts].sort((one, other) => rank(one) - rank(other));
};
