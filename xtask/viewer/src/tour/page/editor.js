// A plain editor for a file, with line numbers. It marks the lines that have mistakes.
/* global html, update, colouredYaml */
/* exported createEditor */
"use strict";

/** @typedef {{line: number | null, is_error: boolean, text: string}} Mistake */

/**
 * @param {string} name The name of the file, for screen readers.
 * @param {string} text
 * @param {boolean} isYaml
 * @param {() => void} apply Is called for Ctrl-Enter.
 */
const createEditor = (name, text, isYaml, apply) => {
  const field = /** @type {HTMLTextAreaElement} */ (
    html("textarea", { "aria-label": name, "wrap": "off", "spellcheck": false, "autocapitalize": "off" }));
  const lines = html("ol", { "aria-hidden": true });
  const list = html("ul", { class: "mistakes" });
  /** @type {Mistake[]} */
  let marked = [];

  // The list lies behind the field, whose own text is invisible. Each item shows a line in colour, and then its mistake.
  const drawLines = () => {
    const texts = field.value.split("\n");
    if (texts.length !== field.rows) marked = [];
    field.rows = texts.length;
    update(lines, (isYaml ? colouredYaml(texts) : texts.map((line) => [line])).map((pieces, at) => {
      const mistake = marked.find((it) => Math.min(it.line || 0, texts.length) === at + 1);
      const line = html("div", {}, html("code", {}, ...pieces), mistake ? `  \u2190 ${mistake.text}` : "");
      return html("li", mistake ? { class: mistake.is_error ? "error" : "warning" } : {}, line);
    }));
  };

  /** @type {(line: number) => void} */
  const moveTo = (line) => {
    const end = field.value.split("\n").slice(0, line).join("\n").length;
    field.focus();
    field.setSelectionRange(end, end);
  };

  /** @type {(mistakes: Mistake[]) => void} */
  const showMistakes = (mistakes) => {
    marked = mistakes;
    drawLines();
    list.replaceChildren(...mistakes.map(({ line, is_error, text }) => {
      const button = html("button", { class: "action" }, `Line ${line}`);
      button.addEventListener("click", () => moveTo(line || 0));
      return html("li", { class: is_error ? "error" : "warning" }, line ? button : "", text);
    }));
  };

  /** @type {(text: string) => void} */
  const setText = (text) => {
    if (field.value === text) return;
    field.value = text;
    drawLines();
  };

  field.addEventListener("scroll", () => lines.style.setProperty("text-indent", `${-field.scrollLeft}px`));
  field.addEventListener("input", drawLines);
  field.addEventListener("keydown", (event) => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) apply();
  });
  field.value = text;
  drawLines();
  return { root: html("div", {}, html("div", { class: "editor" }, lines, field), list), field, setText, showMistakes };
};
