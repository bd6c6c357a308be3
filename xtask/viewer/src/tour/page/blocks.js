// A block of the book with its buttons, and the result of a job. Output only ever becomes text nodes.
/* global html, update, createEditor */
/* exported createBlock */
"use strict";

/**
 * @typedef {{id: string, role: string, html: string, verb: string, file: string | null}} Part
 * @typedef {{mark: string, sentence: string, difference: string[], mistakes: Mistake[]}} Verdict
 * @typedef {{state: string, verdict?: Verdict, lines: {kind: string, text: string}[], edited: string | null}} Entry
 * @typedef {"typed" | {block: number}} Job
 * @typedef {(wish: string | object) => Promise<{refusal?: string, asks?: boolean}>} Wisher
 * @typedef {{wish: Wisher, canRun: boolean, canEdit: boolean}} Abilities
 */

/** @type {Record<string, string>} */
const STATES = {
  queued: "Waiting for its turn",
  running: "Running",
  waiting: "Repeating until the output matches the book",
  cancelled: "Not run, because an earlier step has failed",
};

/** @type {(label: string, kind: string, click: () => void) => HTMLElement} */
const action = (label, kind, click) => {
  const button = html("button", { type: "button", class: `action ${kind}` }, label);
  button.addEventListener("click", click);
  return button;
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
  const difference = html("details", { class: "difference", open: true },
    html("summary", {}, "The difference: \u2212 is the book, + is your output"), lines);

  /** @type {(entry?: Entry) => void} */
  const show = (entry = { state: "idle", lines: [], edited: null }) => {
    const { state, verdict } = entry;
    root.dataset.state = verdict ? verdict.mark : state;
    update(sentence, [new Text(verdict ? verdict.sentence : STATES[state] || "")]);
    stop.hidden = state !== (job === "typed" ? "running" : "waiting");

    const isAtEnd = output.scrollTop + output.clientHeight >= output.scrollHeight - 4;
    update(output, entry.lines.map(({ kind, text }) => html("span", { "data-kind": kind }, `${text}\n`)));
    if (isAtEnd) output.scrollTop = output.scrollHeight;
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
const createBlock = (part, index, content, { wish, canRun, canEdit }) => {
  const root = html("section", { "class": "block", "data-id": part.id });
  const written = html("div", { class: "written" }, content);
  const result = createResult(root, { block: index }, wish);
  const question = html("div", { class: "controls question", role: "alert" });
  /** @type {ReturnType<typeof createEditor> | undefined} */
  let editor;
  /** @type {string | null} The reader's version of the file, if the nodes have one. */
  let applied = null;

  /** @type {(earlier?: boolean) => Promise<void>} */
  const run = async (earlier) => {
    if (question.contains(document.activeElement)) runButton.focus();
    question.replaceChildren();
    const edited = editor && editor.field.value;
    const { refusal, asks } = await wish({ run: { block: index, edited, earlier } });
    if (refusal) question.replaceChildren(html("p", {}, refusal));
    if (!asks) return;
    const all = action("Run everything up to here", "primary earlier", () => run(true));
    question.append(all, action("Only this block", "only", () => run(false)));
    all.focus();
  };

  /** @type {(text: string | null) => void} */
  const setEditor = (text) => {
    if (editor) editor.root.remove();
    editor = text === null ? undefined : createEditor(part.id, text, run);
    if (editor) written.after(editor.root);
    root.classList.toggle("editing", Boolean(editor));
    editButton.textContent = editor ? "Restore the book's version" : "Edit";
  };

  const runButton = action(part.verb, "primary run", () => run());
  const editButton = action("Edit", "edit", () => {
    setEditor(editor ? null : part.file);
    if (editor) editor.field.focus();
    else if (applied !== null) run();
  });

  /** @type {(entry?: Entry) => void} */
  const show = (entry) => {
    result.show(entry);
    question.replaceChildren();
    const edited = entry ? entry.edited : null;
    if (edited !== null && edited !== applied && !editor) setEditor(edited);
    applied = edited;
    if (editor) editor.showMistakes(entry && entry.verdict ? entry.verdict.mistakes : []);

    // A hidden block appears if the reader has to wait for it, or if it has failed.
    const folded = root.closest("details");
    if (folded && ["waiting", "failed"].includes(root.dataset.state || "")) folded.open = true;
  };

  const hasButton = canRun && ["commands", "file"].includes(part.role);
  const buttons = hasButton ? [runButton] : [];
  if (hasButton && canEdit && part.file !== null) buttons.push(editButton);
  root.append(written);
  if (part.role !== "shown") {
    root.append(result.output, html("div", { class: "controls" }, ...buttons, result.sentence, result.stop), question, result.difference);
  }
  return { root, show, closeEditor: () => setEditor(null) };
};
