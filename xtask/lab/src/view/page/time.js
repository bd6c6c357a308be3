// Plays steps: keeps them, shows one at a time, and has the time bar and the list of sentences.
/* global html, svg, update, below, counted, HEALTH_ORDER, isStoreStuck, hostsOf, problemsFirst, drawStore, isCounting, drawHosts, sendParcels */
"use strict";

/**
 * @typedef {{n: number, t: number, run?: string, say: string, set: Record<string, unknown>,
 *   go: Travel[], about?: string[], whole?: boolean, isStuck?: boolean, repeats?: number}} Step
 * @typedef {(picture: Picture, hosts: Described[], selected: string) => void} Listener
 */

/** How many steps are kept. Older ones are added into the first. */
const STEPS_MAX = 2000;
/** If more steps than this are waiting, the live page skips to the newest ones. */
const WAITING_MAX = 8;
/** The shortest and the longest time for which a step stays, in milliseconds. */
const [SHORTEST, LONGEST] = [2000, 2500];
/** The same time for a recorded step in which an export runs out, and the pause between two drawings of its clock. */
const [COUNTDOWN, CLOCK_TICK] = [5000, 200];
/** A sentence is folded if it repeats one of so many lines above it. */
const FOLD_DISTANCE = 3;
/** The same time while the live page is several steps behind the cluster. */
const CATCH_UP_STEP = 500;
/** A picture with more hosts than this has a filter. */
const UNFILTERED_MAX = 10;
const ICONS = {
  back: "M2 2h2v12H2zM14 2v12L5 8z",
  next: "M12 2h2v12h-2zM2 2v12l9-6z",
  play: "M3 1v14l12-7z",
  pause: "M3 2h4v12H3zM9 2h4v12H9z",
};

/** @type {(picture: Picture, steps: Step[]) => Picture} */
const withSteps = (picture, steps) => {
  const sum = new Map(picture);
  for (const [key, value] of steps.flatMap((step) => Object.entries(step.set))) {
    if (value === null) sum.delete(key);
    else sum.set(key, value);
  }
  return sum;
};

/**
 * Whether the picture shows the user's own servers or site. It then teaches nothing, and so it shows
 * each step at once.
 * @type {(picture: Picture) => boolean}
 */
const isAtWork = (picture) => picture.has("banner") || Boolean(picture.get("cluster").contact);

/**
 * A new cluster has no leader until its first voter has elected itself. That is no outage.
 * @type {(cluster: Cluster) => boolean}
 */
const hasOutage = (cluster) => {
  const [up, all] = cluster.voters;
  return isStoreStuck(cluster) && (Boolean(cluster.contact) || all > 1 || up < all);
};

/**
 * Counts the hosts by their health. With a filter, each count is a button that sets it.
 * @type {(hosts: Described[], filter: HTMLInputElement) => HTMLElement[]}
 */
const drawTally = (hosts, filter) => HEALTH_ORDER.flatMap((kind) => {
  const count = hosts.filter(({ health }) => health.kind === kind).length;
  if (!count) return [];
  if (filter.hidden) return [html("span", { "data-health": kind }, `${count} ${kind}`)];
  return [html("button", { "data-health": kind, "data-key": kind, "aria-pressed": filter.value === kind }, `${count} ${kind}`)];
});

/**
 * Puts a player at the start of `root`, or of its two columns. With a listener it is live: it
 * follows new steps, and a click selects a host.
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
  let previous = picture;
  let [at, timer, origin, chosen, isStuck] = [0, 0, 0, "", false];
  /** Draws the running clocks again. */
  let ticker = 0;
  /** When a playing step was shown, and for how long it stays. */
  let stay = { since: 0, time: 1 };
  let showsAllExports = false;
  let isReal = false;
  let isOutOfTouch = false;

  /** @type {(name: keyof ICONS, label: string) => HTMLElement} */
  const control = (name, label) => html("button", { "class": name, "aria-label": label, "title": label },
    svg("svg", { viewBox: "0 0 16 16" }, svg("path", { d: ICONS[name] })));
  const [back, play, next] = [control("back", "Previous step"), control("play", "Play"), control("next", "Next step")];
  const now = html("button", { class: "now" });
  const band = html("section", { "class": "store", "aria-label": "The store" });
  const scene = html("div", { class: "scene" }, band, html("div"), svg("svg", { "class": "lines", "aria-hidden": true }), html("div"));
  const command = html("code", { class: "command" });
  const caption = html("p", { "class": "caption", "aria-live": "polite" });
  const bar = svg("svg", { "preserveAspectRatio": "none", "aria-hidden": true }, svg("path"), svg("path", { class: "stuck" }));
  const slider = /** @type {HTMLInputElement} */ (html("input", { "type": "range", "aria-label": "Step", "title": "Red marks a time in which the store was unavailable" }));
  const list = html("ol");
  const time = html("div", { class: "time" }, back, play, next, html("div", { class: "track" }, bar, slider), listener ? now : "");
  const tally = html("div", { class: "tally" });
  const filter = /** @type {HTMLInputElement} */ (html("input",
    { "type": "search", "placeholder": "Filter hosts", "aria-label": "Filter hosts", "title": "A name, role or state. Separate several with commas." }));
  const tools = html("div", { class: "tools" }, tally, filter);
  const remark = html("p", { class: "remark" });
  // The controls of a recording stand above its picture, where a phone shows them first.
  const stage = html("section", { "class": "stage", "aria-label": "Hosts" }, listener ? "" : time,
    html("div", { class: "telling" }, command, caption), tools, scene, remark);
  const unfold = html("button", { "class": "unfold", "aria-expanded": false });
  const story = html("section", { "class": "history", "aria-label": "What happened" },
    html("div", { class: "heading" }, listener ? html("h2", {}, "What happened") : "", unfold),
    listener ? time : "", html("div", { class: "story" }, list));
  const [left = root, right = root] = root.querySelectorAll(".column");
  right.prepend(story);
  left.prepend(stage);

  /** The time that the clocks show. A recording passes the time between two steps faster than it was. */
  const clockTime = () => {
    if (mode === "live" && at === steps.length - 1) return Date.now();
    if (mode !== "playing" || !steps[at + 1]) return steps[at].t;
    return steps[at].t + (steps[at + 1].t - steps[at].t) * Math.min(1, (Date.now() - stay.since) / stay.time);
  };

  /** Returns the lines along which parcels travel. */
  const draw = () => {
    /** @type {Cluster} */
    const cluster = picture.get("cluster");
    const isStale = isOutOfTouch || (isReal && isStoreStuck(cluster));
    const all = hostsOf(picture, { filter: filter.value, isStale });
    const names = (isReal ? problemsFirst(all) : all).map(({ name }) => name);
    const selected = listener && [chosen, cluster.focus, names[0]].find((name) => name && names.includes(name)) || "";
    for (const host of all) host.attributes["aria-pressed"] = host.name === selected;
    if (listener) listener(picture, all, selected);

    root.classList.toggle("stale", isStale);
    filter.hidden = all.length <= UNFILTERED_MAX && !filter.value;
    update(tally, drawTally(all, filter));
    remark.textContent = all.length && !all.some((host) => host.isWanted) ? "No host matches the filter." : "";

    const moment = { picture, previous, hosts: all, isStale };
    const drawClocks = () => {
      drawStore(band, moment, clockTime(), showsAllExports);
      if (mode === "paused" || isStale || !isCounting(picture, clockTime())) clearInterval(ticker);
    };
    clearInterval(ticker);
    ticker = window.setInterval(drawClocks, CLOCK_TICK);
    drawClocks();
    return drawHosts(scene, moment);
  };

  /** A recording is as high as its highest step, so that nothing jumps while it plays. */
  const reserveHeight = () => {
    const shown = [picture, previous];
    for (const part of [band, scene]) {
      part.style.minHeight = "";
      picture = new Map();
      const heights = steps.map((step) => {
        picture = withSteps(picture, [step]);
        draw();
        return part.offsetHeight;
      });
      part.style.minHeight = `${Math.max(...heights)}px`;
    }
    [picture, previous] = shown;
  };

  /** The list has no scroll bar. It shows the steps around the present one, or all of them. */
  const revealStep = () => {
    const line = /** @type {HTMLElement} */ (list.children[at]);
    const isUnfolded = story.classList.contains("unfolded");
    unfold.textContent = isUnfolded ? "Show fewer" : `Show all ${counted(steps.length, "step")}`;
    unfold.hidden = !isUnfolded && list.scrollHeight <= list.clientHeight;
    list.scrollTop = Math.min(line.offsetTop, line.offsetTop + line.offsetHeight + 40 - list.clientHeight);
    list.classList.toggle("cut-above", list.scrollTop > 0 && list.scrollTop < line.offsetTop);
    list.classList.toggle("cut-below", list.scrollTop + list.clientHeight < list.scrollHeight - 1);
  };
  const redraw = () => {
    if (!steps.length) return;
    if (!listener) reserveHeight();
    draw();
    revealStep();
  };

  /** @type {(to: number, moves?: boolean) => void} */
  const show = (to, moves = false) => {
    if (!steps.length) return;
    const before = at;
    at = Math.max(0, Math.min(steps.length - 1, to));
    const failures = below(picture, "resource/").filter(([, it]) => it.error).map(([key]) => `resource/${key}`);
    previous = withSteps(new Map(), steps.slice(0, at || 1));
    picture = withSteps(previous, [steps[at]]);
    stay.since = Date.now();
    // A new failure selects its host.
    /** @type {(key: string) => boolean} */
    const isNewFailure = (key) => key.startsWith("resource/") && (picture.get(key) || {}).error && !failures.includes(key);
    if (moves && Object.keys(steps[at].set).some(isNewFailure)) chosen = "";
    const lines = draw();
    if (at === before && list.querySelector(".here") === list.children[at]) return;
    const isCalm = matchMedia("(prefers-reduced-motion: reduce)").matches;
    sendParcels(scene, lines, moves && !isCalm ? steps[at].go : []);
    caption.textContent = steps[at].say;
    command.textContent = steps[at].run ? `$ ${String(steps[at].run).replace(/\n/g, "; ")}` : "";
    slider.value = String(at);
    slider.setAttribute("aria-valuetext", steps[at].say);
    list.querySelectorAll(".here").forEach((line) => line.removeAttribute("class"));
    list.children[at].className = "here";
    revealStep();
    if (at === steps.length - 1) root.dispatchEvent(new Event("ended"));
  };

  const labelLiveButton = () => {
    now.textContent = mode !== "live" ? "Go live" : isOutOfTouch ? "Waiting" : "\u25cf Live";
  };

  /** @type {(to: typeof mode) => void} */
  const setMode = (to) => {
    mode = to;
    clearTimeout(timer);
    timer = 0;
    const label = mode === "paused" ? "Play" : "Pause";
    play.setAttribute("aria-label", play.title = label);
    play.children[0].children[0].setAttribute("d", mode === "paused" ? ICONS.play : ICONS.pause);
    labelLiveButton();
  };

  /** Shows the next step, if there is one, and waits for the one after it. */
  const advance = () => {
    const waiting = steps.length - 1 - at;
    if (waiting <= 0) return setMode(listener ? "live" : "paused");
    show(mode === "live" && waiting > WAITING_MAX ? steps.length - 1 : at + 1, true);
    const gap = mode === "live" || at + 1 === steps.length ? 0 : steps[at + 1].t - steps[at].t;
    const isBehind = mode === "live" && waiting > 2;
    const longest = isCounting(picture, steps[at].t) ? COUNTDOWN : LONGEST;
    stay.time = isBehind ? CATCH_UP_STEP : Math.max(SHORTEST, Math.min(longest, gap));
    timer = window.setTimeout(advance, stay.time);
  };

  /**
   * Hides an earlier line with the same sentence, unless a command has come between them.
   * @type {(step: Step) => number} Returns how often the sentence has been told.
   */
  const foldRepeats = (step) => {
    const earlier = [...list.querySelectorAll("li:not([data-folded])")].slice(-FOLD_DISTANCE).reverse();
    for (const line of step.run ? [] : earlier) {
      const { say, run, repeats = 1 } = steps[[...list.children].indexOf(line)];
      if (run) break;
      if (say !== step.say) continue;
      line.setAttribute("data-folded", "");
      return repeats + 1;
    }
    return 1;
  };

  /** @type {(step: Step) => void} */
  const keep = (step) => {
    if (step.whole) {
      [steps, origin, at] = [[], step.t, 0];
      list.replaceChildren();
    }
    const cluster = /** @type {Cluster | undefined} */ (step.set.cluster);
    isStuck = cluster ? hasOutage(cluster) : isStuck;
    isReal = cluster ? Boolean(cluster.contact) : isReal;
    if (!step.say && steps.length) {
      Object.assign(steps[steps.length - 1].set, step.set);
    } else {
      step.repeats = foldRepeats(step);
      steps.push(step);
      const commands = step.run ? step.run.split("\n").map((line) => html("code", {}, `$ ${line}`)) : [];
      // A live page shows the time of day, and a recording counts seconds.
      const when = listener ? new Date(step.t).toTimeString().slice(0, 8) : `${((step.t - origin) / 1000).toFixed(1)}\u00a0s`;
      list.append(html("li", {}, html("button", { tabindex: -1 },
        html("time", {}, when), html("span", {}, ...commands, step.say),
        step.repeats > 1 ? html("small", {}, `${step.repeats} times`) : "")));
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
    else if (mode === "live" && isAtWork(picture)) show(steps.length - 1, true);
    else if (mode !== "paused") show(at);
    else revealStep();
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
    redraw();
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
  band.addEventListener("click", ({ target }) => {
    if (!(target instanceof Element && target.matches(".more"))) return;
    showsAllExports = !showsAllExports;
    redraw();
  });
  filter.addEventListener("input", redraw);
  tally.addEventListener("click", ({ target }) => {
    if (!(target instanceof HTMLButtonElement)) return;
    filter.value = filter.value === target.dataset.health ? "" : target.dataset.health || "";
    redraw();
  });
  unfold.addEventListener("click", () => {
    unfold.setAttribute("aria-expanded", String(story.classList.toggle("unfolded")));
    revealStep();
  });
  let width = 0;
  new ResizeObserver(() => {
    if (width !== scene.clientWidth) requestAnimationFrame(redraw);
    width = scene.clientWidth;
  }).observe(scene);
  if (listener) new ResizeObserver(() => steps.length && revealStep()).observe(list);

  /**
   * While the page is out of touch with the cluster, no step shows a healthy host.
   * @type {(isNow: boolean) => void}
   */
  const setOutOfTouch = (isNow) => {
    if (isOutOfTouch === isNow) return;
    isOutOfTouch = isNow;
    labelLiveButton();
    redraw();
  };

  filter.hidden = true;
  setMode(mode);
  return { add, goLive, redraw, setOutOfTouch };
};

// A recording in a book has its steps in an attribute, and their sentences in a list.
addEventListener("DOMContentLoaded", () => {
  for (const figure of document.querySelectorAll("figure.view[data-steps]")) {
    const root = html("div", { class: "player" });
    figure.children[0].replaceWith(root);
    // A folded text right below a recording is its answer, which opens at the end.
    const answer = figure.nextElementSibling;
    if (answer instanceof HTMLDetailsElement) root.addEventListener("ended", () => answer.open = true);
    createPlayer(root).add(JSON.parse(figure.getAttribute("data-steps") || "[]"));
  }
});
