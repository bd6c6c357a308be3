// A block of the book with its buttons, and the result of a job. Output only ever becomes text nodes.
/* global html, update, localAddress, createDraft */
/* exported createBlock */
"use strict";

/**
 * @typedef {{id: string, role: string, html: string, verb: string, file: string | null, commands: string | null}} Part
 * @typedef {{mark: string, sentence: string, difference: string[], mistakes: Mistake[], is_saved: boolean}} Verdict
 * @typedef {{state: string, verdict?: Verdict, lines: {kind: string, text: string}[], edited: string | null, nodes?: string[]}} Entry
 * @typedef {"typed" | {block: number}} Job
 * @typedef {(wish: string | object) => Promise<{refusal?: string, asks?: boolean, needs_reset?: boolean}>} Wisher
 * @typedef {{wish: Wisher, canRun: boolean, canEdit: boolean, path: string, currentNodes: () => string,
 *   openFile: (block: number) => Promise<{text: string, base: string} | null>}} Abilities
 */

/** @type {Record<string, string>} */
const STATES = {
  queued: "Waiting for its turn",
  running: "Running",
  waiting: "Repeating until the output matches the book",
  cancelled: "Not run, because an earlier step has not succeeded",
};

/** @type {(label: string, kind: string, click: () => void) => HTMLElement} */
const action = (label, kind, click) => {
  const button = html("button", { type: "button", class: `action ${kind}` }, label);
  button.addEventListener("click", click);
  return button;
};

/**
 * Shows a question, with a button for each answer and one to cancel.
 * @type {(place: HTMLElement, sentence: string, ...answers: HTMLElement[]) => void}
 */
const askReader = (place, sentence, ...answers) => {
  const asker = document.activeElement;
  const buttons = [...answers, action("Cancel", "cancel", () => undefined)];
  const close = () => {
    if (asker instanceof HTMLElement) asker.focus();
    place.replaceChildren();
  };
  for (const button of buttons) button.addEventListener("click", close, { capture: true });
  place.replaceChildren(html("p", {}, sentence), ...buttons);
  // A second Enter must not delete anything.
  buttons.filter((button) => !button.matches(".discard"))[0].focus();
};

/**
 * Turns the address that `cluster deploy` prints into a link.
 * @type {(line: string) => (Node | string)[]}
 */
const withLinks = (line) => {
  const [, label, address, port] = /^(open +)(http:\/\/127\.0\.0\.1:(\d+)\/)\n$/.exec(line) || [];
  if (!address) return [line];
  return [label, html("a", { href: localAddress(Number(port)), target: "_blank", rel: "noreferrer" }, address), "\n"];
};

/**
 * The output and the verdict of a job. `root` gets its state as an attribute.
 * @param {HTMLElement} root
 * @param {Job} job
 * @param {Wisher} wish
 */
const createResult = (root, job, wish) => {
  const output = html("pre", { "class": "output", "tabindex": 0, "aria-label": "Your output" });
  const sentence = html("p", { class: "sentence", role: "status" });
  const stop = action(job === "typed" ? "Stop" : "Stop waiting", "stop", () => wish({ stop: job }));
  const lines = html("pre");
  const legend = html("summary");
  const difference = html("details", { class: "difference", open: true }, legend, lines);

  /** @type {(entry?: Entry) => void} */
  const show = (entry = { state: "idle", lines: [], edited: null }) => {
    const { state, verdict } = entry;
    root.dataset.state = verdict ? verdict.mark : state;
    update(sentence, [new Text(verdict ? verdict.sentence : STATES[state] || "")]);
    stop.hidden = state !== (job === "typed" ? "running" : "waiting");

    const nodes = (entry.nodes || []).join(",");
    update(output, entry.lines.map(({ kind, text }) => html("span", { "data-kind": kind, "data-nodes": nodes }, ...withLinks(`${text}\n`))));
    legend.textContent = root.dataset.state === "conflict" ? "The difference: \u2212 is on the node, + would replace it"
      : "The difference: \u2212 is the book, + is your output";
    lines.textContent = verdict ? verdict.difference.join("\n") : "";
    difference.hidden = !lines.textContent;
  };
  show();
  return { output, sentence, stop, difference, show };
};

/**
 * @param {Part} part
 * @param {number} index
 * @param {Node} content The block as the book shows it.
 * @param {Abilities} abilities
 */
const createBlock = (part, index, content, abilities) => {
  const { wish, canRun, canEdit } = abilities;
  const root = html("section", { "class": "block", "data-id": part.id });
  const written = html("div", { class: "written" }, content);
  const result = createResult(root, { block: index }, wish);
  const question = html("div", { class: "controls question", role: "alert" });
  const isFile = part.file !== null;
  const unapplied = html("p", { class: "unapplied", hidden: true }, "Your changes are not applied yet.");

  /** @type {(answers?: {earlier?: boolean, overwrites?: boolean}) => Promise<void>} */
  const run = async (answers = {}) => {
    question.replaceChildren();
    const { refusal, asks, needs_reset } = await wish({ run: { block: index, ...draft.submit(), ...answers } });
    if (!refusal) return;
    if (needs_reset) {
      askReader(question, refusal, action("Delete those nodes", "discard", () => wish("reset").then(() => run(answers))));
    } else if (asks) {
      askReader(question, refusal,
        action("Run everything up to here", "primary earlier", () => run({ ...answers, earlier: true })),
        action("Only this block", "only", () => run({ ...answers, earlier: false })));
    } else {
      question.replaceChildren(html("p", {}, refusal));
    }
  };

  const drawButtons = () => {
    root.classList.toggle("editing", draft.isOpen());
    editButton.textContent = draft.isOpen() ? "Close" : isFile ? "Edit" : "Change";
    restoreButton.hidden = !isFile || !draft.isOpen() || root.dataset.state === "idle";
    overwriteButton.hidden = root.dataset.state !== "conflict";
    unapplied.hidden = !isFile || !draft.hasChanges();
  };

  const isYaml = Boolean(written.querySelector(".language-yaml, .language-yml"));
  const draft = createDraft(part, index, abilities, { isYaml, apply: () => void run(), changed: drawButtons });
  const runButton = action(part.verb, "primary run", () => run());
  const overwriteButton = action(part.role === "commands" ? "Delete my edits" : "Replace my edits", "discard overwrite",
    () => run({ overwrites: true }));
  const editButton = action("", "edit", () => {
    if (!draft.isOpen()) draft.open().catch((error) => question.replaceChildren(html("p", {}, error.message)));
    else if (draft.hasChanges()) askReader(question, "Discard what you have typed here?", action("Discard", "discard", draft.discard));
    else draft.discard();
  });
  const restoreButton = action("Restore the book's version", "restore", () => {
    askReader(question, "This replaces your edits to this file, here and on the nodes.", action("Replace my edits", "discard", () => {
      draft.discard();
      run({ overwrites: true });
    }));
  });

  /** @type {(entry?: Entry) => void} */
  const show = (entry) => {
    result.show(entry);
    if (entry) question.replaceChildren();
    draft.noteResult(entry);
    drawButtons();

    // A hidden block appears if the reader has to wait for it, or if it has failed.
    const folded = root.closest("details");
    if (folded && ["waiting", "failed", "conflict"].includes(root.dataset.state || "")) folded.open = true;
  };

  const hasButton = canRun && ["commands", "file"].includes(part.role);
  const isEditable = hasButton && canEdit && (isFile || part.commands !== null);
  const controls = html("div", { class: "controls" }, overwriteButton, result.sentence, result.stop);
  if (isEditable) controls.prepend(editButton, restoreButton);
  if (hasButton) controls.prepend(runButton);
  root.append(written);
  if (part.role !== "shown") root.append(draft.root, unapplied, result.output, controls, question, result.difference);
  draft.draw();
  return { root, show, refresh: draft.refresh };
};
