// Describes the hosts of a picture, which is the sum of some steps, and draws them in a ring.
// Text from hosts only ever becomes text nodes.
/* exported hostsOf, drawCluster, sendParcels */
"use strict";

/**
 * The values of a picture's keys. A field that is false or empty is left out.
 * @typedef {{word: string, node: string, label: string, command: string}} Button
 * @typedef {{name: string, leader?: string, voters: number[], exports: number, focus?: string,
 *   storeless?: boolean, foreign?: boolean, contact?: string, why?: string, page?: boolean,
 *   buttons?: Button[]}} Cluster The key `cluster`. Only a real cluster has `contact`. With `page`, h1 serves the first site.
 * @typedef {{role: string, election?: string, reason?: string, ring?: boolean, down?: boolean,
 *   trouble?: boolean, votes?: boolean, isolated?: boolean, more?: number, buttons?: Button[]}} Host The keys `host/H`.
 * @typedef {{id?: number, file?: boolean, rejected?: string}} Runs The keys `runs/H`.
 * @typedef {{state: string, from?: string, others?: number, error?: string}} Resource The keys `resource/H/ID`.
 * @typedef {{state: string, step: number, steps?: string[][], message?: string, error?: string}}
 *   Deploy The keys `deploy/N`.
 * @typedef {{host: string, port: number, local: number, scheme?: string}} Port
 * @typedef {{id: string, path: string, lines: string[] | null}} GatheredFile
 * @typedef {{roles?: string[], groups?: string[], sources?: string[], former?: string[], drained?: boolean,
 *   paused?: boolean, busy?: boolean, problem?: string, waits?: string[], ports?: Port[], files?: GatheredFile[],
 *   labels?: Record<string, string>}} Site The keys `site/H`. `labels` has the exports that the host uses, by exporting host.
 * @typedef {{tone: string, title: string, lines?: string[]}} Banner The key `banner`.
 * @typedef {{filter: string, isStale: boolean}} Viewpoint
 *   What the reader looks for, and whether the picture may be out of date.
 * @typedef {ReturnType<typeof describe>} Described
 * @typedef {Map<string, any>} Picture
 * @typedef {Record<string, string | number | boolean>} Attributes
 * @typedef {Map<string, {x: number, y: number}>} Places
 */

/** How many resources of a host get a dot. More become one bar. */
const DOTS = 9;
/** If the ring would have more arrows, it has only those of the selected host. */
const RING_ARROWS_MAX = 20;
/** Up to so many hosts all have a place on the ring. Of more, only the voters have one. */
const RING_HOSTS_MAX = 7;
/** A longer label is shortened. */
const LABEL_MAX = 22;
/** How long a parcel travels, in milliseconds. */
const TRAVEL = 800;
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
/** @type {(label: string) => string} */
const shortened = (label) => label.length > LABEL_MAX ? `${label.slice(0, LABEL_MAX - 1)}\u2026` : label;
/**
 * The exports that any of the `collectors` uses from any of the `exporters`.
 * @type {(exporters: string[], collectors: Described[]) => string}
 */
const exportsBetween = (exporters, collectors) => {
  const labels = collectors.filter(({ host }) => !host.down).flatMap(({ site }) => Object.entries(site.labels || {}));
  const ids = labels.filter(([exporter]) => exporters.includes(exporter)).flatMap(([, label]) => label.split(", "));
  return [...new Set(ids)].join(", ");
};
/** @type {(host: Host) => string} */
const roleOf = (host) => host.election === "candidate" ? "asks for votes" : host.election || host.role;

/** @type {(cluster: Cluster) => boolean} */
const isStoreStuck = ({ contact, leader, storeless }) => contact ? contact !== "live" : !leader && !storeless;

/**
 * The one thing that an operator should know about a host.
 * @type {(host: Host, site: Site, runs: Runs, resources: [string, Resource][]) => {kind: string, text: string}}
 */
const healthOf = (host, site, runs, resources) => {
  const failed = resources.filter(([, it]) => it.state === "failed").map(([id]) => id);
  /** @type {(state: string) => boolean} */
  const has = (state) => resources.some(([, it]) => it.state === state);

  if (host.down) return { kind: "down", text: host.role };
  if (host.trouble) return { kind: host.role === "blocked" ? "failed" : "isolated", text: host.role };
  if (host.isolated) return { kind: "isolated", text: "cut off" };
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
 * @param {number} newest The newest deploy that is not rolled back.
 */
const describe = (picture, name, { filter, isStale }, newest) => {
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

  const health = isStale ? { kind: "unknown", text: "unknown" } : healthOf(host, site, runs, resources);
  const isProblem = ["failed", "down", "isolated"].includes(health.kind);
  const standsOut = isProblem || health.kind === "drained" || health.kind === "paused";
  const words = [name, ...site.roles || [], ...site.groups || [], host.role, roleOf(host), source, health.kind, health.text];
  const searched = [...words, isProblem ? "problems" : ""].join("\n").toLowerCase();
  const isWanted = filter.toLowerCase().split(",").some((part, at) => (!at || part.trim()) && searched.includes(part.trim()));

  const isOk = health.kind === "healthy";
  const classes = [host.election, host.trouble && "trouble", host.down && "down", !host.down && runs.id === newest && "newest"];
  // The store of a real cluster lists only the resources that have failed.
  const count = !picture.get("cluster").contact && counted(resources.length + (host.more || 0), "resource");
  const label = [name, roleOf(host), source, count, failures ? `${failures} failed` : health.text];
  const attributes = {
    "class": ["host", health.kind === "failed" ? "failed" : isOk && "ok", ...classes].filter(Boolean).join(" "),
    "data-key": name,
    "data-host": name,
    "aria-pressed": false,
    "aria-label": [...new Set(label)].filter(Boolean).join(", "),
  };
  return { name, host, site, runs, resources, states, source, health, isOk, isProblem, standsOut, isWanted, attributes };
};

/** @type {(picture: Picture, viewpoint: Viewpoint) => Described[]} */
const hostsOf = (picture, viewpoint) => {
  const [newest] = below(picture, "deploy/").filter(([, it]) => it.state !== "rolled back").pop() || [];
  return below(picture, "host/").map(([name]) => describe(picture, name, viewpoint, Number(newest)));
};

/**
 * A host that is only busy keeps its place, or a deploy would shuffle all of them.
 * @type {(hosts: Described[]) => Described[]}
 */
const problemsFirst = (hosts) => {
  /** @type {(host: Described) => number} */
  const rank = ({ health }) => Math.min(HEALTH_ORDER.indexOf(health.kind), HEALTH_ORDER.indexOf("busy"));
  return [...hosts].sort((one, other) => rank(one) - rank(other));
};

/** @type {(x: number, y: number) => SVGElement} */
const failureMark = (x, y) => svg("g", { transform: `translate(${x} ${y})` },
  svg("circle", { class: "dot failed", r: 10 }), svg("path", { class: "cross", d: "M-4-4L4 4M-4 4L4-4" }));

/** @type {(described: Described, x: number, y: number, exported: string) => SVGElement} */
const disc = ({ name, host, resources, states, health, source, isOk, attributes }, x, y, exported) => {
  const dots = resources.length > DOTS ? [svg("path", { class: `bar ${isOk ? "ok" : ""}`, d: "M-40-24A47 47 0 0 1 40-24" })]
    : resources.map(([id, resource], at) => {
      const angle = (at - (resources.length - 1) / 2) * 0.4;
      const [dx, dy] = [Math.round(49 * Math.sin(angle)), Math.round(-49 * Math.cos(angle))];
      if (states[at] === "failed") return failureMark(dx, dy);
      const [kind, title] = [`dot ${states[at]}`, svg("title", {}, `${id}: ${states[at]}${resource.from ? `, from ${resource.from}` : ""}`)];
      return resource.from ? svg("rect", { class: kind, x: dx - 5, y: dy - 5, width: 10, height: 10, rx: 2 }, title)
        : svg("circle", { class: kind, cx: dx, cy: dy, r: 5.5 }, title);
    });
  if (health.kind === "failed" && (resources.length > DOTS || !states.includes("failed"))) dots.push(failureMark(44, 14));
  return svg("g", { ...attributes, role: "button", tabindex: 0, transform: `translate(${x} ${y})` },
    svg("circle", { class: "halo", r: 64 }),
    svg("circle", { class: "disc", r: 35 }), ...dots,
    svg("text", { class: name.length > 5 ? "name long" : "name", y: source ? -7 : 0 }, name.length > 16 ? `${name.slice(0, 15)}\u2026` : name),
    svg("text", { class: "runs", y: 11 }, source),
    svg("text", { class: "role", y: 49 }, roleOf(host)),
    // All arrows from this host carry these exports, and there may be no room to label each.
    exported && svg("text", { class: "exported", y: 64 }, shortened(exported)));
};

/** @type {(described: Described) => HTMLElement} */
const tile = ({ name, host, runs, health, attributes }) => html("li", {}, html("button", attributes,
  html("span", { class: "name" }, name), html("small", { class: "runs" }, runs.id ? `#${runs.id}` : ""),
  html("small", {}, health.kind === "failed" ? "\u2715 failed" : host.role)));

/**
 * An arrow between two discs. It runs to the left of their link, so that it covers neither that nor an arrow back.
 * @type {(ends: string[], from: {x: number, y: number}, to: {x: number, y: number}) => SVGElement}
 */
const ringArrow = ([exporter, collector], from, to) => {
  const length = Math.round(Math.hypot(to.x - from.x, to.y - from.y));
  const turn = Math.round(Math.atan2(to.y - from.y, to.x - from.x) * 180 / Math.PI);
  // It keeps clear of the dots above each disc, and of the two lines of text below it.
  const [start, end] = [to.y - from.y, from.y - to.y].map((drop) => drop > 40 ? 104 : 62);
  const scale = Math.min(1, (length - 28) / (start + end));
  const gap = Math.round(start * scale);
  const tip = Math.round(length - end * scale);
  return svg("g", { "class": "collects", "data-from": exporter, "data-to": collector, "transform": `translate(${from.x} ${from.y}) rotate(${turn})` },
    svg("title", {}, `${collector} collects from ${exporter}`),
    svg("path", { d: `M${gap} -8H${tip - 7}` }), svg("path", { class: "head", d: `M${tip} -8l-8 -4v8z` }));
};

/** @type {(members: Described[], place: (seat: number) => {x: number, y: number}) => SVGElement[]} */
const ringArrows = (members, place) => {
  const pairs = members.filter(({ host }) => !host.down).flatMap((collector) => {
    const sources = [...collector.site.sources || [], ...collector.resources.map(([, resource]) => resource.from)];
    return members.filter((member) => member !== collector && sources.includes(member.name)).map((exporter) => [exporter, collector]);
  });
  const shown = pairs.length <= RING_ARROWS_MAX ? pairs : pairs.filter(([, collector]) => collector.attributes["aria-pressed"]);
  return shown.map((pair) => {
    const [from, to] = pair.map((member) => place(members.indexOf(member)));
    return ringArrow(pair.map(({ name }) => name), from, to);
  });
};

/**
 * The store is no server of its own, so the ring has only a caption for it.
 * @type {(cluster: Cluster) => string}
 */
const storeCaption = (cluster) => {
  if (cluster.storeless) return "";
  if (cluster.contact === "lost") return "The state of the store is unknown";
  if (isStoreStuck(cluster)) return "The store accepts no writes";
  return `Each voter has a copy of the store, with ${counted(cluster.exports, "export")}`;
};

/**
 * Draws the ring and the tiles. Returns the places for parcels.
 * @type {(ring: SVGElement, tiles: HTMLElement, picture: Picture, hosts: Described[]) => Places}
 */
const drawCluster = (ring, tiles, picture, hosts) => {
  /** @type {Cluster} */
  const cluster = picture.get("cluster");
  const members = hosts.filter(({ host }) => host.ring || hosts.length <= RING_HOSTS_MAX);
  const seats = Math.max(cluster.storeless ? 1 : 3, members.length);
  const radius = seats > 4 ? 150 : 124;
  const isWide = ring.clientWidth > 520;
  // One or two nodes without a store stand in a row.
  const isRow = seats < 3;
  const centre = { x: isWide ? 300 : 222, y: isRow ? 68 : radius + 68 };
  /** @type {(seat: number) => {x: number, y: number}} */
  const place = (seat) => isRow ? { x: centre.x + radius * (2 * seat + 1 - seats), y: centre.y } : ({
    x: Math.round(centre.x + radius * (isWide ? 1.55 : 1.08) * Math.sin(2 * Math.PI * seat / seats)),
    y: Math.round(centre.y - radius * Math.cos(2 * Math.PI * seat / seats)),
  });
  const height = place(members.length === 1 ? 0 : Math.floor(seats / 2)).y + (cluster.storeless ? 68 : 100);
  const links = members.flatMap(({ name: one, host: a }, i) => members.flatMap(({ name: other, host: b }, j) => {
    if (j <= i || [a, b].some((host) => !host.ring || host.down || host.role === "starting")) return [];
    const [from, to] = [place(i), place(j)];
    const isCut = picture.has(`link/${one}/${other}`) || picture.has(`link/${other}/${one}`);
    const line = svg("path", { class: isCut ? "link cut" : "link", d: `M${from.x} ${from.y}L${to.x} ${to.y}` });
    const turn = Math.round(Math.atan2(to.y - from.y, to.x - from.x) * 180 / Math.PI);
    const transform = `translate(${(from.x + to.x) / 2} ${(from.y + to.y) / 2}) rotate(${turn})`;
    return isCut ? [line, svg("path", { class: "gap", d: "M-4-9V9M4-9V9", transform })] : [line];
  }));
  const store = svg("text", { class: isStoreStuck(cluster) ? "store wrong" : "store", x: centre.x, y: height - 10 }, storeCaption(cluster));
  const discs = members.map((member, seat) =>
    disc(member, place(seat).x, place(seat).y, exportsBetween([member.name], hosts.filter((it) => it !== member))));
  ring.setAttribute("viewBox", `0 0 ${2 * centre.x} ${height}`);
  update(ring.children[0], [svg("g", {}, ...links, ...ringArrows(members, place)), store, ...discs]);
  update(tiles, problemsFirst(hosts.filter((it) => it.isWanted && !members.includes(it))).map(tile));
  /** @type {Places} */
  const places = new Map([["", { x: centre.x, y: height - 30 }]]);
  members.forEach(({ name }, seat) => places.set(name, place(seat)));
  // Each write passes the leader.
  places.set("store", cluster.leader && places.get(cluster.leader) || centre);
  return places;
};

/**
 * Lets parcels travel. The parcels of all tiles become one, with their number.
 * @type {(ring: SVGElement, places: Places, ways: string[][]) => void}
 */
const sendParcels = (ring, places, ways) => {
  /** @type {Map<string, string[]>} */
  const labels = new Map();
  for (const [from, to, label] of ways) {
    const key = [from, to].map((name) => places.has(name) ? name : "").join("/");
    labels.set(key, [...labels.get(key) || [], label]);
  }
  ring.children[1].replaceChildren(...[...labels].map(([key, all], at) => {
    const ends = key.split("/");
    const isVote = ["vote?", "yes"].includes(all[0]);
    const shape = isVote ? svg("circle", { r: 8 }) : svg("rect", { x: -8, y: -8, width: 16, height: 16, rx: 4 });
    const label = all.length > 1 ? counted(all.length, "host") : shortened(all[0]);
    // Many labels would cover each other.
    const isLabelled = labels.size <= 3 || at === 0 || all.length > 1;
    const parcel = svg("g", { class: "parcel" }, shape, svg("text", { y: 20 }, isLabelled ? label : ""));
    const frames = ends.map((name) => places.get(name) || { x: 0, y: 0 })
      .map(({ x, y }) => ({ transform: `translate(${x}px, ${y}px)` }));
    parcel.animate(frames, { duration: TRAVEL, easing: "ease-in-out", fill: "both" }).onfinish = () => parcel.remove();
    return parcel;
  }));
};
