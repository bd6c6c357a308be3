// The text in the editor of a block. The browser stores it after each key, and all tabs share it.
//
// An editor without unapplied changes follows the node's file. Any other text stays until the reader discards it. When the nodes are
// replaced, an applied edit counts as unapplied again, so that it can go to the new ones.
/* global recall, remember, createEditor */
/* exported createDraft */
"use strict";

/**
 * @typedef {object} Draft
 * @property {string} text
 * @property {string} unchanged The text that the editor has last loaded or applied.
 * @property {string | null} base The node's file at that time.
 * @property {string | null} sent The text of an Apply that has not succeeded yet.
 * @property {boolean} [wasTyped] Whether the reader has ever typed in this editor.
 * @property {string} nodes Identifies the nodes that these fields are about.
 */

/**
 * @param {Part} part
 * @param {number} index
 * @param {Abilities} abilities
 * @param {{isYaml: boolean, apply: () => void, changed: () => void}} block
 */
const createDraft = (part, index, { path, canEdit, openFile, currentNodes }, { isYaml, apply, changed }) => {
  const key = `draft ${path} ${index} ${part.id}`;
  const original = part.file || part.commands || "";
  const root = document.createElement("div");
  /** @type {Draft | null} */
  let draft = canEdit ? recall(key) : null;
  /** @type {ReturnType<typeof createEditor> | undefined} */
  let editor;
  let refreshCount = 0;

  const draw = () => {
    if (!draft) {
      editor = undefined;
      root.replaceChildren();
    } else if (editor) {
      editor.setText(draft.text);
    } else {
      editor = createEditor(part.id, draft.text, isYaml, apply);
      const { field } = editor;
      field.addEventListener("input", () => amend({ text: field.value, wasTyped: true }));
      root.append(editor.root);
    }
    changed();
  };

  /** @type {(next: Draft | null) => void} */
  const store = (next) => {
    draft = next;
    remember(key, draft);
    draw();
  };
  /** @type {(fields: Partial<Draft>) => void} */
  const amend = (fields) => store(draft && { ...draft, ...fields });
  const hasChanges = () => Boolean(draft && draft.text !== draft.unchanged);

  /** @type {() => Promise<Draft>} */
  const load = async () => {
    const nodes = currentNodes();
    const { text, base } = (part.file !== null && await openFile(index)) || { text: original, base: null };
    return { text, unchanged: text, base, sent: null, nodes };
  };

  const open = async () => {
    const loaded = await load();
    if (!draft) store(loaded);
    if (editor) editor.field.focus();
  };

  /** Catches up with the nodes, which may have changed. */
  const refresh = async () => {
    if (draft && draft.nodes !== currentNodes()) {
      amend({ nodes: currentNodes(), text: draft.wasTyped ? draft.text : original, unchanged: original, base: null });
    }
    if (!draft || hasChanges()) return;
    const before = draft;
    refreshCount += 1;
    const number = refreshCount;
    const loaded = await load().catch(() => null);
    // An overtaken answer would change the draft, and the newer one would then be dropped.
    if (loaded && loaded.base && draft === before && number === refreshCount) amend(loaded);
  };

  /** The fields for a request to run the block. */
  const submit = () => {
    if (!draft || (part.file === null && draft.text === original)) return {};
    amend({ sent: draft.text });
    return { edited: draft.text, base: draft.base };
  };

  /** @type {(entry?: Entry) => void} */
  const noteResult = (entry) => {
    const verdict = entry && entry.verdict;
    if (entry && verdict && verdict.is_saved && draft && draft.sent !== null && draft.sent === entry.edited) {
      amend({ unchanged: draft.sent, base: draft.sent, sent: null, nodes: currentNodes() });
    }
    if (editor) editor.showMistakes(verdict ? verdict.mistakes : []);
  };

  const readStorage = () => {
    draft = recall(key);
    draw();
  };
  addEventListener("storage", (event) => event.key === key && readStorage());
  addEventListener("pageshow", ({ persisted }) => persisted && readStorage());
  return { root, draw, open, refresh, submit, noteResult, hasChanges, isOpen: () => Boolean(draft), discard: () => store(null) };
};
