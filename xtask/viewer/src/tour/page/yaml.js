// Colours for YAML. It looks at one line at a time, so that a half-typed file keeps its colours. The text never changes.
/* global html */
/* exported colouredYaml, colourYamlBlocks */
"use strict";

/** @type {[string, RegExp][]} The first match wins. */
const YAML_TOKENS = [
  ["comment", /(?:^|\s)#.*/],
  ["template", /\{\{.*?\}\}|\{%.*?%\}/],
  ["string", /\B"(?:[^"\\]|\\.)*"|\B'[^']*'/],
  ["key", /[\w./-]+(?=:(?:\s|$))/],
  ["literal", /(?:true|false|null|\d+)(?=[\s,\]}]|$)/],
  ["plain", /[\w./-]+/],
];
const YAML_TOKEN = new RegExp(YAML_TOKENS.map(([, pattern]) => `(${pattern.source})`).join("|"));

/**
 * The coloured pieces of each line.
 * @type {(lines: string[]) => (Node | string)[][]}
 */
const colouredYaml = (lines) => {
  // The lines that are indented further than this belong to a string after `|` or `>`.
  let keyIndent = Infinity;
  return lines.map((line) => {
    if (!line.trim() || line.search(/\S/) > keyIndent) return [html("span", { class: "yaml-string" }, line)];
    keyIndent = /:\s+[|>][+-]?\s*(#.*)?$/.test(line) ? line.search(/[^\s-]/) : Infinity;

    // `split` yields the text before a token, and then one item for each kind of token.
    return line.split(YAML_TOKEN).map((text, at) => {
      const token = YAML_TOKENS[at % (YAML_TOKENS.length + 1) - 1];
      return text && token && token[0] !== "plain" ? html("span", { class: `yaml-${token[0]}` }, text) : text;
    }).filter(Boolean);
  });
};

/** @type {(root: Element) => void} */
const colourYamlBlocks = (root) => {
  for (const code of root.querySelectorAll("code:is(.language-yaml, .language-yml)")) {
    const lines = colouredYaml((code.textContent || "").split("\n"));
    code.replaceChildren();
    lines.forEach((pieces, at) => code.append(at ? "\n" : "", ...pieces));
  }
};
