// Draws the hosts below the store, each with its files and one line to the store.
//
// A box is one host, or a group into which many are folded. The browser lays the boxes out, in a row
// if they fit and else in a stack. The lines are then drawn to the measured boxes.
/* global html, svg, update, byName, counted, listed, problemsFirst */
/* exported drawHosts, sendParcels, localAddress, portLink */
"use strict";

/**
 * @typedef {{title: string, all: Described[], shown: Described[], isWalled: boolean}} Box
 * @typedef {{hosts: string[], points: number[][]}} Line The points lead from the store to a box.
 * @typedef {{host: string, way: "deploy" | "export" | "collect", label: string}} Travel
 */

/** Up to so many hosts have a box each. More are folded into groups. */
const CARDS_MAX = 6;
/** Among more hosts than this, those without a problem are squares. */
const CHIPS_MAX = 48;
/** Of more files of one host, each gets only one line. */
const WHOLE_FILES_MAX = 2;
/** In a stack, further boxes share the outermost line. */
const TRACKS_MAX = 8;
/** The narrowest card and group in a row, the distance of the lines beside a stack, and their margin. */
const PIXELS = { card: 128, group: 250, track: 7, margin: 26 };
/** How long a parcel travels, in milliseconds. */
const TRAVEL_TIME = 1100;

/**
 * Names the job of each host. A role or a group that all of them have, such as `base`, tells none apart.
 * A host with several roles counts for the one that it shares with the most hosts.
 * @type {(hosts: Described[]) => Map<string, string>}
 */
const jobsOf = (hosts) => {
  const placed = hosts.filter(({ site }) => site.roles || site.groups);
  /** @type {(site: Site, key: "roles" | "groups") => string[]} */
  const distinct = (site, key) => (site[key] || []).filter((name) => placed.some((other) => !(other.site[key] || []).includes(name)));
  const candidates = hosts.map(({ site }) =>
    [distinct(site, "roles"), distinct(site, "groups"), site.roles, site.groups].find((names) => names && names.length) || []);

  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const job of candidates.flat()) counts.set(job, (counts.get(job) || 0) + 1);

  return new Map(hosts.map(({ name }, at) => {
    const most = Math.max(...candidates[at].map((job) => counts.get(job) || 0));
    return [name, candidates[at].filter((job) => counts.get(job) === most).join(", ")];
  }));
};

/** @type {(hosts: Described[]) => Box[]} */
const boxesOf = (hosts) => {
  const jobs = jobsOf(hosts);
  const isFolded = hosts.filter(({ isWanted }) => isWanted).length > CARDS_MAX;

  /** @type {Map<string, Box>} */
  const boxes = new Map();
  for (const described of hosts) {
    const title = jobs.get(described.name) || "";
    const isWalled = Boolean(described.host.isolated);
    const key = isFolded ? `${isWalled} ${title}` : described.name;
    /** @type {Box} */
    const box = boxes.get(key) || { title, all: [], shown: [], isWalled };
    box.all.push(described);
    if (described.isWanted) box.shown.push(described);
    boxes.set(key, box);
  }

  // A few hosts keep their places, whatever happens to them. Among many, the problems come first.
  /** @type {(box: Box) => number} */
  const urgency = (box) => Number(boxes.size > TRACKS_MAX && box.shown.some(({ isProblem }) => isProblem));
  return [...boxes.values()].filter(({ shown }) => shown.length)
    .sort((one, other) => urgency(other) - urgency(one) || byName(one.title, other.title));
};

/**
 * A codespace serves each port under a name of its own, `https://NAME-PORT.DOMAIN`.
 * @type {(local: number, scheme?: string) => string}
 */
const localAddress = (local, scheme = "http") => {
  const [, name, domain] = /^(https:\/\/[^.]+)-\d+(\..+)$/.exec(location.origin) || [];
  return name ? `${name}-${local}${domain}/` : `${scheme}://127.0.0.1:${local}/`;
};

/** @type {(port: Port) => HTMLElement} */
const portLink = ({ host, port, local, scheme }) => {
  const title = `Port ${port} of ${host} is forwarded to 127.0.0.1:${local}`;
  if (scheme === "tcp") return html("small", { title }, `:${port}\u00a0at\u00a0${local}`);
  return html("a", { href: localAddress(local, scheme), target: "_blank", rel: "noreferrer", title }, `:${port}\u00a0\u2197`);
};

/** @type {(file: CollectedFile) => string[]} */
const fileLines = ({ lines, from, others }) => {
  if (lines) return lines.length ? lines : ["(empty)"];
  return [from ? `from ${listed(from, others)}` : "(not shown)"];
};

/**
 * The files that a host collects. They are text from hosts, and are shown as text.
 * @type {(moment: Moment, described: Described, owner?: string) => HTMLElement | string}
 */
const hostFiles = ({ picture, previous, isStale }, { name, host, site }, owner = "") => {
  if (!site.files) return "";
  /** @type {CollectedFile[]} */
  const earlier = (previous.get(`site/${name}`) || {}).files || [];
  const isOld = isStale || host.trouble || host.isolated || picture.get("cluster").lacks_quorum;
  const mark = isOld ? html("span", { class: "mark", title: "The host gets no news from the store, and keeps what it has collected last." }, "stale") : "";

  /** @type {(file: CollectedFile, line: string, ...start: HTMLElement[]) => HTMLElement} */
  const row = (file, line, ...start) => {
    const isKnown = earlier.some((old) => old.id === file.id && fileLines(old).includes(line));
    return html("code", { class: isKnown ? "" : "fresh", title: line }, ...start, line);
  };
  /** @type {(title: string, text: string, rows: HTMLElement[]) => HTMLElement} */
  const sheet = (title, text, rows) => html("div", { "class": isOld ? "file old" : "file", "data-of": name },
    html("div", { class: "path" }, html("span", { title }, owner + text), mark), ...rows);
  /** @type {(file: CollectedFile) => string} */
  const nameOf = ({ path }) => path.slice(path.lastIndexOf("/") + 1);

  if (site.files.length > WHOLE_FILES_MAX) {
    const rows = site.files.map((file) => row(file, fileLines(file)[0], html("b", { title: file.path }, nameOf(file))));
    const folders = new Set(site.files.map((file) => file.path.slice(0, -nameOf(file).length)));
    const text = folders.size === 1 && [...folders][0] || "collected files";
    return html("div", { class: "files" }, sheet(text, text, rows));
  }
  return html("div", { class: "files" }, ...site.files.map((file) =>
    sheet(file.path, picture.get("cluster").contact ? file.path : nameOf(file), fileLines(file).map((line) => row(file, line)))));
};

/**
 * The hosts that this one cannot reach, although both reach the store.
 * @type {(moment: Moment, described: Described) => string[]}
 */
const brokenLinks = ({ picture, hosts }, { name, host }) => hosts
  .filter((other) => !host.isolated && !other.host.isolated)
  .filter((other) => picture.has(`link/${name}/${other.name}`) || picture.has(`link/${other.name}/${name}`))
  .map((other) => other.name);

/** @type {(moment: Moment, box: Box) => (HTMLElement | string)[]} */
const hostCard = (moment, { title, shown: [described] }) => {
  const { name, host, site, health, source, attributes } = described;
  const unreached = brokenLinks(moment, described);
  const vote = html("span", {}, ["voter", "spare"].includes(host.role) ? host.role : "");
  const button = html("button", { ...attributes, title: `${name}: ${health.text}` },
    html("span", { class: "name" }, name), html("span", { class: "health" }, health.text),
    unreached.length ? html("span", { class: "unreached" }, `cannot reach ${listed(unreached)}`) : "",
    html("small", { class: "facts" }, html("span", { class: "runs" }, [title, source].filter(Boolean).join(" \u00b7 ")), " ", vote));
  const ports = site.ports && !host.down ? html("span", { class: "ports" }, ...site.ports.map(portLink)) : "";
  return [html("div", { class: "who" }, button, ports), hostFiles(moment, described)];
};

/** @type {(described: Described, isSquare: boolean) => HTMLElement} */
const hostChip = ({ name, health, standsOut, attributes }, isSquare) => {
  const button = html("button", { ...attributes, title: `${name}: ${health.text}` });
  // The keyboard reaches a square through the filter.
  if (isSquare) button.tabIndex = -1;
  else button.append(html("span", { class: "name" }, name), standsOut ? html("span", { class: "health" }, health.text) : "");
  return html("li", { "class": isSquare ? "square" : "chip", "data-health": health.kind }, button);
};

/** @type {(moment: Moment, box: Box) => (HTMLElement | string)[]} */
const hostGroup = (moment, { title, all, shown, isWalled }) => {
  const areMany = moment.hosts.filter(({ isWanted }) => isWanted).length > CHIPS_MAX && shown.length > CARDS_MAX;
  const chips = problemsFirst(shown).map((described) => hostChip(described, areMany && !described.standsOut));
  const count = `${shown.length < all.length ? `${shown.length} of ` : ""}${counted(all.length, "host")}`;

  // The hosts of a group usually collect the same files, so one host stands for all.
  const collecting = shown.filter(({ site }) => site.files);
  const [sample] = [...collecting.filter(({ attributes }) => attributes["aria-pressed"]),
    ...collecting.filter(({ isProblem }) => !isProblem), ...collecting];
  const heading = html("p", {}, html("b", {}, title), html("small", {}, isWalled ? `${count}, cut off` : count));
  return [html("div", { class: "who" }, heading, html("ul", {}, ...chips)), sample ? hostFiles(moment, sample, `${sample.name}: `) : ""];
};

/** @type {(moment: Moment, box: Box) => HTMLElement} */
const drawBox = (moment, box) => {
  const wall = box.isWalled ? html("div", { class: "wall" }, html("span", {}, "partition")) : "";
  if (box.shown.length > 1) return html("div", { "class": "box group", "role": "group", "aria-label": box.title || "Hosts" }, wall, ...hostGroup(moment, box));
  return html("div", { "class": "box card", "data-health": box.shown[0].health.kind }, wall, ...hostCard(moment, box));
};

/**
 * The line of a box. An arrowhead and a word say what passes in each direction.
 * @type {(box: Box, line: Line, exporters: Set<string>) => SVGElement}
 */
const drawLine = ({ shown, isWalled }, { hosts, points }, exporters) => {
  const isDown = shown.every(({ host }) => host.down);
  const group = svg("g", { "class": isWalled ? "line walled" : isDown ? "line down" : "line", "data-hosts": hosts.join(" ") },
    svg("path", { d: `M${points.join("L")}` }));
  if (isWalled || isDown) return group;

  const [[x, top], [, middle]] = points;
  const [endX, endY] = points[points.length - 1];
  const isStraight = points.length === 2;
  if (hosts.some((name) => exporters.has(name))) {
    group.append(svg("path", { class: "head", d: `M${x} ${top}l${isStraight ? "5 9h-10" : "3 7h-6"}z` }));
    if (isStraight) group.append(svg("text", { x: x + 10, y: top + 16 }, "exports"));
  }
  if (shown.some(({ site }) => site.files || site.sources)) {
    group.append(svg("path", { class: "head", d: `M${endX} ${endY}${isStraight ? "l5-9h-10" : "l-8 4v-8"}z` }));
    if (isStraight) group.append(svg("text", { x: x + 10, y: middle - 9 }, "collects"));
  }
  return group;
};

/**
 * Draws into `scene`, whose children are the store, the hosts, their lines and the parcels.
 * @type {(scene: HTMLElement, moment: Moment) => Line[]}
 */
const drawHosts = (scene, moment) => {
  const [band, list, drawing] = /** @type {HTMLElement[]} */ ([...scene.children]);
  const boxes = boxesOf(moment.hosts);
  const width = boxes.reduce((sum, { shown }) => sum + (shown.length > 1 ? PIXELS.group : PIXELS.card), 0);
  const isRow = boxes.length === 1 || width <= scene.clientWidth;
  const tracks = Math.min(boxes.length, TRACKS_MAX);
  list.className = isRow ? "hosts row" : "hosts stack";
  list.style.paddingLeft = `${isRow || band.hidden ? 0 : PIXELS.margin + tracks * PIXELS.track}px`;
  update(list, boxes.map((box) => drawBox(moment, box)), true);
  if (band.hidden) {
    update(drawing, []);
    return [];
  }

  const origin = scene.getBoundingClientRect();
  const top = Math.round(band.getBoundingClientRect().bottom - origin.top);
  const lines = boxes.map(({ shown }, at) => {
    const measured = list.children[at].getBoundingClientRect();
    const [left, boxTop] = [Math.round(measured.left - origin.left), Math.round(measured.top - origin.top)];
    const hosts = shown.map(({ name }) => name);
    if (isRow) return { hosts, points: [top, boxTop].map((y) => [left + Math.round(measured.width / 2), y]) };
    // The lowest box takes the outermost track, so that no lines cross.
    const x = 12 + (tracks - 1 - Math.min(at, tracks - 1)) * PIXELS.track;
    return { hosts, points: [[x, top], [x, boxTop + 20], [left, boxTop + 20]] };
  });
  const exporters = new Set([...moment.picture].filter(([key]) => key.startsWith("export/")).map(([, { from }]) => from));
  update(drawing, lines.map((line, at) => drawLine(boxes[at], line, exporters)));
  return lines;
};

/**
 * Lets parcels travel along the lines. Those of a group become one.
 * @type {(scene: HTMLElement, lines: Line[], travels: Travel[]) => void}
 */
const sendParcels = (scene, lines, travels) => {
  const parcels = [];
  const ways = ["deploy", "export", "collect"].filter((way) => travels.some((travel) => travel.way === way));
  for (const { hosts, points } of lines) {
    for (const [turn, way] of ways.entries()) {
      const own = travels.filter((travel) => travel.way === way && hosts.includes(travel.host));
      if (!own.length) continue;
      // Beside a stack, a label would cover the neighbouring lines.
      const label = points.length > 2 ? "" : own.length > 1 ? counted(own.length, "host") : own[0].label;
      const parcel = html("span", { class: `parcel ${way}` }, label);
      const stops = way === "export" ? [...points].reverse() : points;
      const frames = stops.map(([x, y]) => ({ transform: `translate(${x}px, ${y}px) translate(-50%, -50%)`, opacity: 1 }));
      parcel.animate(frames, { duration: TRAVEL_TIME, delay: turn * TRAVEL_TIME, easing: "ease-in-out" }).onfinish = () => parcel.remove();
      parcels.push(parcel);
    }
  }
  scene.children[3].replaceChildren(...parcels);
};
