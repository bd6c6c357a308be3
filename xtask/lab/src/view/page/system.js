// Draws the user's system: a lane of hosts for each role, and arrows to the hosts that collect.
//
// The browser lays the lanes out, and the arrows are then drawn between the measured boxes. Two
// neighbouring rows of cards get an arrow for each pair of hosts. Other lanes share one, with a count.
// The layout also respects former arrows, so that nothing moves when a backend is drained.
/* global html, svg, update, byName, counted, problemsFirst, shortened, exportsBetween */
/* exported drawSystem */
"use strict";

/**
 * @typedef {{title: string, all: Described[], shown: Described[], otherJobs: Map<string, string>}} Lane
 *   `otherJobs` has the roles or groups of each host that the title leaves out.
 * @typedef {{from: Lane, to: Lane, pairs: string[][], hasFewPairs: boolean}} Flow
 *   The exports from one lane to another, or within a lane. A pair is an exporter and a collector.
 */

/** Up to so many hosts are cards. More are chips of one line. */
const SYSTEM_CARDS_MAX = 10;
/** Among more hosts than this, those without a problem are squares, unless their lane is short. */
const SYSTEM_CHIPS_MAX = 48;
/** More arrows between two lanes become one. */
const SYSTEM_ARROWS_MAX = 12;
/** More lanes may not fit the screen, so those with problems come first. */
const SYSTEM_LANES_MAX = 6;
/** A lane with up to so many hosts is short. */
const SYSTEM_SHORT_LANE = 6;
/**
 * Widths: the narrowest card, a letter of its name, a lane's title, an arrow beside the lanes, and a
 * picture in which a gathered file stands above its host.
 */
const SYSTEM_PIXELS = { card: 100, letter: 10, title: 120, track: 12, narrow: 600 };

/**
 * Sorts hosts into lanes. A role or a group that all of them have, such as `base`, tells none apart.
 * A host with several roles joins the lane of the one that it shares with the most hosts.
 * @type {(hosts: Described[]) => Lane[]}
 */
const groupHosts = (hosts) => {
  const placed = hosts.filter(({ site }) => site.roles || site.groups);
  /** @type {(site: Site, key: "roles" | "groups") => string[]} */
  const distinct = (site, key) => (site[key] || []).filter((name) => placed.some((it) => !(it.site[key] || []).includes(name)));
  /** @type {(host: Described) => string[]} */
  const jobsOf = ({ site }) => {
    const choices = [distinct(site, "roles"), distinct(site, "groups"), site.roles, site.groups];
    return choices.find((names) => names && names.length) || [placed.length ? "no role" : "all hosts"];
  };
  // Hosts that collect are counted apart, so that a load balancer stays above its backends even if it is one of them.
  /** @type {(host: Described, job: string) => string} */
  const keyOf = ({ site }, job) => `${Boolean(site.sources || site.former)} ${job}`;

  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const host of hosts) {
    for (const job of jobsOf(host)) counts.set(keyOf(host, job), (counts.get(keyOf(host, job)) || 0) + 1);
  }

  /** @type {Map<string, Lane>} */
  const lanes = new Map();
  for (const host of hosts) {
    const jobs = jobsOf(host);
    const most = Math.max(...jobs.map((job) => counts.get(keyOf(host, job)) || 0));
    const main = jobs.filter((job) => counts.get(keyOf(host, job)) === most);
    const title = main.join(", ");
    /** @type {Lane} */
    const lane = lanes.get(title) || { title, all: [], shown: [], otherJobs: new Map() };
    lane.all.push(host);
    lane.otherJobs.set(host.name, jobs.filter((job) => !main.includes(job)).join(", "));
    if (host.isWanted) lane.shown.push(host);
    lanes.set(title, lane);
  }
  return [...lanes.values()].filter((lane) => lane.shown.length).sort((a, b) => byName(a.title, b.title));
};

/** @type {(lanes: Lane[]) => Flow[]} */
const systemFlows = (lanes) => lanes.flatMap((from) => {
  const exporters = new Set(from.all.map((host) => host.name));
  return lanes.flatMap((to) => {
    const pairs = [];
    let count = 0;
    for (const { name, host, site } of to.all) {
      const sources = (site.sources || []).filter((source) => exporters.has(source));
      count += sources.length + (site.former || []).filter((source) => exporters.has(source)).length;
      if (!host.down) pairs.push(...sources.map((source) => [source, name]));
    }
    return count ? [{ from, to, pairs, hasFewPairs: count <= SYSTEM_ARROWS_MAX }] : [];
  });
});

/**
 * Puts each lane above one that it collects from, as a load balancer stands above its backends.
 * @type {(lanes: Lane[], flows: Flow[]) => Lane[]}
 */
const systemOrder = (lanes, flows) => {
  const between = flows.filter(({ from, to }) => from !== to);
  const rest = new Set(lanes);
  /** @type {Lane[]} */
  const ordered = [];
  while (rest.size) {
    const last = ordered[ordered.length - 1];
    const choices = [
      ...between.filter(({ to }) => to === last).map(({ from }) => from),
      ...between.filter(({ from }) => from === last).map(({ to }) => to),
      ...lanes.filter((lane) => between.some(({ to }) => to === lane) && between.every(({ from }) => from !== lane)),
      ...rest,
    ];
    const [next] = choices.filter((lane) => rest.has(lane));
    ordered.push(next);
    rest.delete(next);
  }

  // A lane that collects from two others stands between them, so that neither arrow has to pass a lane.
  const [top, , third] = ordered;
  const ofThird = between.filter(({ from, to }) => from === third || to === third);
  if (ofThird.length && ofThird.every(({ from, to }) => from === top || to === top)) ordered.unshift(...ordered.splice(2, 1));

  /** @type {(lane: Lane) => number} */
  const urgency = (lane) => Number(lane.shown.some((host) => host.isProblem));
  return lanes.length > SYSTEM_LANES_MAX ? ordered.sort((a, b) => urgency(b) - urgency(a)) : ordered;
};

/**
 * A codespace serves each port under a name of its own, `https://NAME-PORT.DOMAIN`.
 * @type {(local: number, scheme?: string) => string}
 */
const systemAddress = (local, scheme = "http") => {
  const [, name, domain] = /^(https:\/\/[^.]+)-\d+(\..+)$/.exec(location.origin) || [];
  return name ? `${name}-${local}${domain}/` : `${scheme}://127.0.0.1:${local}/`;
};

/** @type {(port: Port) => HTMLElement} */
const systemLink = ({ host, port, local, scheme }) => {
  const title = `Port ${port} of ${host} is forwarded to 127.0.0.1:${local}`;
  if (scheme === "tcp") return html("small", { title }, `:${port}\u00a0at\u00a0${local}`);
  return html("a", { href: systemAddress(local, scheme), target: "_blank", rel: "noreferrer", title }, `:${port}\u00a0\u2197`);
};

/** @type {(described: Described, size: string, otherJobs?: string) => HTMLElement} */
const systemHost = ({ name, host, site, health, source, standsOut, attributes }, size, otherJobs) => {
  const button = html("button", { ...attributes, title: `${name}: ${health.text}` });
  const item = html("li", { "class": size, "data-health": health.kind }, button);
  if (size === "square") {
    // The keyboard reaches these hosts through the filter.
    button.tabIndex = -1;
    return item;
  }

  const vote = host.election || (host.votes || host.role === "voter" ? "voter" : "");
  const badge = vote && html("span", { class: `badge ${vote}` }, vote);
  button.append(html("span", { class: "name" }, name));
  if (size === "chip") {
    button.append(standsOut ? html("span", { class: "health" }, health.text) : "", badge);
    return item;
  }

  button.append(html("span", { class: "health" }, health.text), otherJobs ? html("small", {}, `also ${otherJobs}`) : "",
    html("span", { class: "facts" }, html("span", { class: "runs" }, source), badge));
  if (site.ports && !host.down) item.append(html("span", { class: "ports" }, ...site.ports.map(systemLink)));
  return item;
};

/**
 * The files that a host gathers. They are text from hosts, and are shown as text.
 * @type {(described: Described) => HTMLElement[]}
 */
const systemFiles = ({ name, site, host }) => (site.files || []).map(({ path, lines }) =>
  html("div", { "class": host.down ? "gathered stale" : "gathered", "data-of": name }, html("small", {}, `${name}: ${path}`),
    ...(lines || ["(private or too large to show)"]).map((line) => html("code", { title: line }, line))));

/** @type {(flow: Flow) => string} */
const systemCount = ({ from, pairs }) => {
  const count = new Set(pairs.map(([source]) => source)).size;
  return `${count < from.all.length ? `${count} of ` : ""}${counted(from.all.length, "host")}`;
};

/**
 * A line that ends at `x` and `y`, with a head there. Without a turn, the head points up.
 * @type {(ends: string[], path: string, x: number, y: number, turn: number) => SVGElement}
 */
const systemArrow = ([from, to], path, x, y, turn) => svg("g", { "class": "flow", "data-from": from, "data-to": to },
  svg("title", {}, `${to} collects from ${from}`), svg("path", { d: path }),
  svg("path", { class: "head", d: "M0 1l4 7h-8z", transform: `translate(${x} ${y}) rotate(${turn})` }));

/** @type {(arrow: SVGElement, label: string, x: number, y: number) => SVGElement} */
const labelled = (arrow, label, x, y) => {
  if (label) arrow.append(svg("text", { class: "exported", x, y }, shortened(label)));
  return arrow;
};

/**
 * An arrow between lanes that collect from each other. Both directions share one line, and the labels keep clear of its heads.
 * @type {(ends: string[], from: DOMRect, to: DOMRect, label: string, hasReturn: boolean) => SVGElement}
 */
const mutualCurve = (ends, from, to, label, hasReturn) => {
  const isUp = to.y < from.y;
  const [upper, lower] = isUp ? [to, from] : [from, to];
  const [upperMiddle, lowerMiddle] = [upper, lower].map((card) => card.x + card.width / 2);
  /** @type {(card: DOMRect, distance: number) => number} */
  const lean = (card, distance) => Math.max(-card.width / 2.4, Math.min(card.width / 2.4, distance / 5));
  const top = upperMiddle + lean(upper, lowerMiddle - upperMiddle);
  const bottom = lowerMiddle + lean(lower, upperMiddle - lowerMiddle);

  const middle = (upper.bottom + lower.top) / 2;
  const line = `M${top} ${upper.bottom + 1}v7C${top} ${middle} ${bottom} ${middle} ${bottom} ${lower.top - 8}v7`;
  if (isUp) return labelled(systemArrow(ends, line, top, upper.bottom, 0), label, lowerMiddle, lower.top - 19);
  // A second line would cross the label of the first.
  return labelled(systemArrow(ends, hasReturn ? "" : line, bottom, lower.top, 180), label, upperMiddle, upper.bottom + 20);
};

/** @type {(ends: string[], from: DOMRect, to: DOMRect, label: string) => SVGElement} */
const systemCurve = (ends, from, to, label) => {
  const start = from.x + from.width / 2;
  const distance = start - (to.x + to.width / 2);
  if (Math.abs(from.y - to.y) < 2) {
    // A longer arc is deeper and ends nearer the middle of its cards, so it passes around shorter ones.
    const inset = to.width * to.width / distance / 4;
    const end = start - distance + inset;
    const depth = to.bottom + Math.min(40, 12 + 12 * Math.abs(distance) / to.width);
    const arc = systemArrow(ends, `M${start - inset} ${from.bottom}v7C${start - inset} ${depth} ${end} ${depth} ${end} ${to.bottom + 7}`, end, to.bottom, 0);
    return labelled(arc, label, start, from.bottom + 30);
  }

  // The head leans towards the other card, so that the heads of several arrows stay apart.
  const x = start - distance + Math.max(-to.width / 2.4, Math.min(to.width / 2.4, distance / 5));
  const isUp = to.y < from.y;
  const first = isUp ? from.top : from.bottom;
  const tip = isUp ? to.bottom : to.top;
  const last = tip + (isUp ? 7 : -7);
  const middle = (first + last) / 2;
  const curve = systemArrow(ends, `M${start} ${first}C${start} ${middle} ${x} ${middle} ${x} ${last}`, x, tip, isUp ? 0 : 180);
  // The label stands at the exporting host, where the arrows are furthest apart.
  return labelled(curve, label, start, first + (isUp ? -12 : 12));
};

/**
 * Draws into `root`, whose children are a box for the lanes and an SVG for the arrows.
 * @type {(root: HTMLElement, hosts: Described[]) => void}
 */
const drawSystem = (root, hosts) => {
  const grouped = groupHosts(hosts);
  const flows = systemFlows(grouped);
  const lanes = systemOrder(grouped, flows);
  const shown = lanes.flatMap((lane) => lane.shown);
  const hasCards = shown.length <= SYSTEM_CARDS_MAX;

  const far = flows.filter(({ from, to }) => Math.abs(lanes.indexOf(from) - lanes.indexOf(to)) > 1);
  // All far arrows to one lane share a track.
  const tracks = [...new Set(far.map(({ to }) => to))];
  const margin = tracks.length && (tracks.length + 1) * SYSTEM_PIXELS.track;
  root.classList.toggle("narrow", root.clientWidth <= SYSTEM_PIXELS.narrow);
  root.style.paddingRight = `${margin}px`;
  /** @type {(lane: Lane) => boolean} */
  const isRow = (lane) => {
    const card = Math.max(SYSTEM_PIXELS.card, ...lane.shown.map(({ name }) => (name.length + 4) * SYSTEM_PIXELS.letter));
    const hasFileBeside = root.clientWidth > SYSTEM_PIXELS.narrow && lane.shown.some(({ site }) => site.files);
    const room = root.clientWidth * (hasFileBeside ? 0.45 : 1) - margin - SYSTEM_PIXELS.title;
    return hasCards && (lane.shown.length === 1 || lane.shown.length * card <= room);
  };
  /** @type {(flow: Flow) => boolean} */
  const joinsHosts = (flow) => flow.hasFewPairs && !far.includes(flow) && isRow(flow.from) && isRow(flow.to);

  /** @type {(host: Described, lane: Lane) => string} */
  const sizeOf = ({ standsOut, host }, lane) => {
    if (hasCards) return "card";
    const hasRoom = shown.length <= SYSTEM_CHIPS_MAX || lane.shown.length <= SYSTEM_SHORT_LANE;
    return hasRoom || standsOut || host.votes ? "chip" : "square";
  };

  update(root.children[0], lanes.map((lane, at) => {
    const arriving = flows.filter(({ to }) => to === lane);
    const unlabelled = arriving.filter((it) => it.pairs.length && !joinsHosts(it) && (it.from === lane || far.includes(it)));
    const note = unlabelled.map((flow) => `${flow.from.title} (${systemCount(flow)})`).join(", ");
    const above = flows.filter(({ from, to }) => [from, to].includes(lane) && [from, to].includes(lanes[at - 1]));
    // The hosts of a lane usually gather the same files, so one host stands for all.
    const gatherers = lane.shown.filter(({ site }) => site.files);
    const [gatherer] = [...gatherers.filter((it) => it.attributes["aria-pressed"]), ...gatherers];
    const classes = ["lane", gatherer && "with-files", hasCards && "of-cards", isRow(lane) && "row", above.length && (above.some(joinsHosts) ? "below-curves" : "below-arrow"),
      arriving.some((flow) => flow.from === lane && joinsHosts(flow)) && "with-arcs"];

    // A row is seen at a glance, so its hosts keep their places.
    const members = isRow(lane) ? lane.shown : problemsFirst(lane.shown);
    const lists = ["card", "chip", "square"].map((size) => members.filter((it) => sizeOf(it, lane) === size));
    const count = `${lane.shown.length < lane.all.length ? `${lane.shown.length} of ` : ""}${counted(lane.all.length, "host")}`;
    return html("div", { "class": classes.filter(Boolean).join(" "), "role": "group", "aria-label": lane.title },
      // No arrow passes the title, so the note stands there.
      html("div", { class: "title" }, html("b", {}, lane.title), html("small", {}, count), note && html("small", {}, `collects from ${note}`)),
      html("div", { class: "members" }, ...lists.filter((list) => list.length).map((list) =>
        html("ul", {}, ...list.map((host) => systemHost(host, sizeOf(host, lane), lane.otherJobs.get(host.name)))))),
      ...gatherer ? [html("div", { class: "files" }, ...systemFiles(gatherer))] : []);
  }), true);

  const origin = root.getBoundingClientRect();
  /** @type {(element: Element) => DOMRect} */
  const measure = (element) => {
    const { x, y, width, height } = element.getBoundingClientRect();
    return new DOMRect(Math.round(x - origin.x), Math.round(y - origin.y), Math.round(width), Math.round(height));
  };
  const items = new Map([...root.querySelectorAll("[data-host]")].map((it) => [it.getAttribute("data-host"), it.parentElement]));

  // Arrows that lead down come last, so that their labels lie above the lines that they share.
  /** @type {(flow: Flow) => number} */
  const leadsDown = ({ from, to }) => Number(lanes.indexOf(from) < lanes.indexOf(to));
  update(root.children[1], [...flows].sort((one, other) => leadsDown(one) - leadsDown(other)).flatMap((flow) => {
    const isMutual = flow.from !== flow.to && flows.some((other) => other.from === flow.to && other.to === flow.from);
    if (joinsHosts(flow)) {
      return flow.pairs.flatMap((pair) => {
        const [from, to] = pair.map((name) => items.get(name));
        const label = exportsBetween([pair[0]], flow.to.all.filter(({ name }) => name === pair[1]));
        if (!from || !to) return [];
        if (!isMutual) return [systemCurve(pair, measure(from), measure(to), label)];
        const hasReturn = flows.some(({ pairs }) => pairs.some(([one, other]) => one === pair[1] && other === pair[0]));
        return [mutualCurve(pair, measure(from), measure(to), label, hasReturn)];
      });
    }
    if (flow.from === flow.to || !flow.pairs.length) return [];
    const [from, to] = [flow.from, flow.to].map((lane) => measure(root.children[0].children[lanes.indexOf(lane)]));
    return [systemBundle(flow, from, to, far.includes(flow) ? tracks.indexOf(flow.to) + 1 : 0, isMutual)];
  }));
};

/**
 * One arrow for a whole flow. With a track, it runs beside the lanes.
 * @type {(flow: Flow, from: DOMRect, to: DOMRect, track: number, isMutual: boolean) => SVGElement}
 */
const systemBundle = (flow, from, to, track, isMutual) => {
  const ends = [flow.from.title, flow.to.title];
  if (track) {
    const y = to.y + to.height / 2;
    const path = `M${from.right} ${from.y + 12}h${track * SYSTEM_PIXELS.track + 8}V${y}H${to.right + 7}`;
    return systemArrow(ends, path, to.right, y, -90);
  }

  // The arrow joins the titles, or it would seem to belong to one host. A second one makes way.
  const isUp = to.y < from.y;
  const x = isMutual && !isUp ? Math.round(to.width / 2) : 26;
  const first = isUp ? from.top : from.bottom;
  const tip = isUp ? to.bottom : to.top;
  const arrow = systemArrow(ends, `M${x} ${first}V${tip + (isUp ? 7 : -7)}`, x, tip, isUp ? 0 : 180);
  const place = { x: x + 10, y: (first + tip) / 2 };
  const label = shortened(exportsBetween(flow.from.all.map(({ name }) => name), flow.to.all));
  const words = [to.width > 450 && "collects", !isMutual && label, "from", systemCount(flow)];
  arrow.append(svg("text", place, words.filter(Boolean).join(" ")));
  return arrow;
};
