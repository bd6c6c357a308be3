// Plays steps: keeps them, shows one at a time, and has the time bar and the list of sentences.
/* global html, svg, below, drawCluster, sendParcels */
"use strict";

/**
 * @typedef {{n: number, t: number, run?: string, say: string, set: Record<string, unknown>,
 *   go: string[][], about?: string[], whole?: boolean, isStuck?: boolean}} Step
 * @typedef {(picture: Picture, selected: string) => void} Listener
 */

/** How many steps are kept. Older ones are added into the first. */
const STEPS_MAX = 2000;
/** If more steps than this are waiting, the live page skips to the newest ones. */
const WAITING_MAX = 8;
/** The shortest and the longest time for which a step stays, in milliseconds. */
const [SHORTEST, LONGEST] = [1500, 2500];
/** The same time while the live page is several steps behind the cluster. */
const CATCH_UP_STEP = 500;
const ICONS = {
  back: "M2 2h2v12H2zM14 2v12L5 8z",
  next: "M12 2h2v12h-2zM2 2v12l9-6z",
  play: "M3 1v14l12-7z",
  pause: "M3 2h4v12H3zM9 2h4v12H9z",
};

/** @type {(ms: number) => string} */
const clock = (ms) => ms < 3600000 ? (ms / 1000).toFixed(1) : new Date(ms).toISOString().slice(11, 19);

/**
 * Puts a player at the start of `root`. With a listener it is live: it follows new steps, and a
 * click selects a host.
 * @param {HTMLElement} root
 * @param {Listener} [listener]
 */
const createPlayer = (root, listener) => {
  /** @type {Step[]} */
  let steps = [];
  /** @type {"paused" | "playing" | "live"} */
  let mode = listener ? "live" : "paused";
  /** @type {Picture} */
  let picture = new Map();
  let [at, timer, origin, chosen, isStuck] = [0, 0, 0, "", false];

  /** @type {(name: keyof ICONS, label: string) => HTMLElement} */
  const control = (name, label) => html("button", { "class": name, "aria-label": label, "title": label },
    svg("svg", { viewBox: "0 0 16 16" }, svg("path", { d: ICONS[name] })));
  const [back, play, next] = [control("back", "Previous step"), control("play", "Play"), control("next", "Next step")];
  const now = html("button", { class: "now" });
  const ring = svg("svg", { "class": "ring", "role": "group", "aria-label": "Voters and the store" }, svg("g"), svg("g"));
  const tiles = html("ul", { "class": "tiles", "aria-label": "Hosts without a vote" });
  const caption = html("p", { "class": "caption", "aria-live": "polite" });
  const bar = svg("svg", { "preserveAspectRatio": "none", "aria-hidden": true }, svg("path"), svg("path", { class: "stuck" }));
  const slider = /** @type {HTMLInputElement} */ (html("input", { "type": "range", "aria-label": "Step" }));
  const list = html("ol");
  const time = html("div", { class: "time" }, back, play, next, html("div", { class: "track" }, bar, slider), listener ? now : "");
  const stage = html("section", { "class": "stage", "aria-label": "Cluster" }, ring, tiles, caption, time);
  root.prepend(stage, html("section", { "class": "story", "aria-label": "What happened" },
    listener ? html("h2", {}, "What happened") : "", list));

  const draw = () => {
    const names = below(picture, "host/").map(([name]) => name);
    const wishes = [chosen, picture.get("cluster").focus, names[0]];
    const selected = listener && wishes.find((name) => names.includes(name)) || "";
    if (listener) listener(picture, selected);
    return drawCluster(ring, tiles, picture, selected);
  };

  /** @type {(to: number, moves?: boolean) => void} */
  const show = (to, moves = false) => {
    if (!steps.length) return;
    const before = at;
    at = Math.max(0, Math.min(steps.length - 1, to));
    const failures = below(picture, "resource/").filter(([, it]) => it.error).map(([key]) => `resource/${key}`);
    picture = new Map();
    for (const [key, value] of steps.slice(0, at + 1).flatMap((step) => Object.entries(step.set))) {
      if (value === null) picture.delete(key);
      else picture.set(key, value);
    }
    // A new failure selects its host.
    /** @type {(key: string) => boolean} */
    const isNewFailure = (key) => key.startsWith("resource/") && (picture.get(key) || {}).error && !failures.includes(key);
    if (moves && Object.keys(steps[at].set).some(isNewFailure)) chosen = "";
    const places = draw();
    if (at === before && list.querySelector(".here") === list.children[at]) return;
    const isCalm = matchMedia("(prefers-reduced-motion: reduce)").matches;
    sendParcels(ring, places, moves && !isCalm ? steps[at].go : []);
    caption.textContent = steps[at].say;
    slider.value = String(at);
    slider.setAttribute("aria-valuetext", steps[at].say);
    list.querySelectorAll(".here").forEach((line) => line.removeAttribute("class"));
    const line = /** @type {HTMLElement} */ (list.children[at]);
    line.className = "here";
    list.scrollTop = Math.min(line.offsetTop, line.offsetTop + line.offsetHeight + 60 - list.clientHeight);
  };

  /** @type {(to: typeof mode) => void} */
  const setMode = (to) => {
    mode = to;
    clearTimeout(timer);
    timer = 0;
    const label = mode === "paused" ? "Play" : "Pause";
    play.setAttribute("aria-label", play.title = label);
    play.children[0].children[0].setAttribute("d", mode === "paused" ? ICONS.play : ICONS.pause);
    now.textContent = mode === "live" ? "\u25cf Live" : "Go live";
  };

  /** Shows the next step, if there is one, and waits for the one after it. */
  const advance = () => {
    const waiting = steps.length - 1 - at;
    if (waiting <= 0) return setMode(listener ? "live" : "paused");
    show(mode === "live" && waiting > WAITING_MAX ? steps.length - 1 : at + 1, true);
    const gap = mode === "live" || at + 1 === steps.length ? 0 : steps[at + 1].t - steps[at].t;
    const isBehind = mode === "live" && waiting > 2;
    timer = window.setTimeout(advance, isBehind ? CATCH_UP_STEP : Math.max(SHORTEST, Math.min(LONGEST, gap)));
  };

  /** @type {(step: Step) => void} */
  const keep = (step) => {
    if (step.whole) {
      [steps, origin, at] = [[], step.t, 0];
      list.replaceChildren();
    }
    const cluster = /** @type {Cluster | undefined} */ (step.set.cluster);
    isStuck = cluster ? !cluster.leader && !cluster.storeless : isStuck;
    if (!step.say && steps.length) {
      Object.assign(steps[steps.length - 1].set, step.set);
    } else {
      steps.push(step);
      const commands = step.run ? step.run.split("\n").map((line) => html("code", {}, `$ ${line}`)) : [];
      list.append(html("li", {}, html("button", { tabindex: -1 },
        html("time", {}, clock(step.t - origin)), html("span", {}, ...commands, step.say))));
    }
    steps[steps.length - 1].isStuck = isStuck;
    if (steps.length > STEPS_MAX) {
      const sum = Object.entries({ ...steps[0].set, ...steps[1].set });
      steps[1].set = Object.fromEntries(sum.filter(([, value]) => value !== null));
      steps.shift();
      list.children[0].remove();
      at = Math.max(0, at - 1);
    }
  };

  /** @type {(more: Step[]) => void} */
  const add = (more) => {
    more.forEach(keep);
    slider.max = String(steps.length - 1);
    bar.setAttribute("viewBox", `0 0 ${steps.length} 12`);
    [false, true].forEach((isHigh, path) => bar.children[path].setAttribute("d", steps.map((step, x) =>
      step.isStuck !== isHigh ? "" : isHigh ? `M${x} 0h.9v12h-.9z` : `M${x} 3h.9v6h-.9z`).join("")));
    // A page that has just connected begins at the present.
    if (more.some((step) => step.whole)) show(listener ? steps.length - 1 : 0);
    else if (mode !== "paused") show(at);
    if (mode === "live" && !timer) advance();
  };

  /** @type {(to: number, moves?: boolean) => void} */
  const jump = (to, moves) => {
    setMode("paused");
    show(to, moves);
  };
  const goLive = () => {
    if (mode !== "live") jump(steps.length - 1);
    if (!timer) setMode("live");
  };
  back.addEventListener("click", () => jump(at - 1));
  next.addEventListener("click", () => jump(at + 1, true));
  slider.addEventListener("input", () => jump(Number(slider.value)));
  now.addEventListener("click", () => {
    setMode("paused");
    goLive();
  });
  play.addEventListener("click", () => {
    if (mode !== "paused") return setMode("paused");
    setMode("playing");
    if (listener || at < steps.length - 1) return advance();
    show(0);
    timer = window.setTimeout(advance, SHORTEST);
  });
  list.addEventListener("click", ({ target }) => {
    const line = target instanceof Element && target.closest("li");
    if (line) jump([...list.children].indexOf(line), true);
  });
  /** @type {(event: Event) => void} */
  const select = (event) => {
    const host = event.target instanceof Element && event.target.closest("[data-host]");
    if (!host || !listener) return;
    event.preventDefault();
    chosen = host.getAttribute("data-host") || "";
    draw();
    root.dispatchEvent(new Event("hostchosen"));
  };
  stage.addEventListener("click", select);
  stage.addEventListener("keydown", (event) => {
    if (["Enter", " "].includes(event.key)) select(event);
    // In a book, the arrow keys would turn the page.
    event.stopPropagation();
  });
  addEventListener("resize", () => steps.length && draw());
  setMode(mode);
  return { add, goLive };
};

// A recording in a book has its steps in an attribute, and their sentences in a list.
addEventListener("DOMContentLoaded", () => {
  for (const figure of document.querySelectorAll("figure.view[data-steps]")) {
    const root = html("div", { class: "player" });
    figure.children[0].replaceWith(root);
    createPlayer(root).add(JSON.parse(figure.getAttribute("data-steps") || "[]"));
  }
});
