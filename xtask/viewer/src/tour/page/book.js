// Shows the HTML of a book, which anybody may have written. It is parsed into a document that is never shown. Only harmless elements
// and attributes are then created anew. The server's content security policy is a second barrier.
/* global html, svg */
/* exported harmlessCopy, addAnchors */
"use strict";

/** @typedef {(address: string) => string | undefined} Linker Gives a link of the book its address in the tour. */

const ELEMENTS = new Set(`a abbr b blockquote br caption code dd del details div dl dt em figcaption figure h1 h2 h3 h4 h5 h6 hr i img kbd li
  ol p pre s samp small span strong sub summary sup table tbody td tfoot th thead tr ul var`.split(/\s+/));
const SHAPES = new Set("svg g circle ellipse line path polygon polyline rect text tspan title".split(" "));
/** Other unknown elements leave their text behind. */
const DROPPED = new Set("script style template iframe object noscript textarea select title".split(" "));
const ATTRIBUTES = new Set(`alt aria-label class colspan rowspan start title data-block data-steps
  cx cy d height points r rx ry text-anchor transform viewBox width x x1 x2 y y1 y2`.split(/\s+/));

/** @type {(markup: string) => Document} */
const parseInert = (() => {
  const rules = { createHTML: (/** @type {string} */ markup) => markup };
  const { trustedTypes } = /** @type {any} */ (window);
  const policy = trustedTypes ? trustedTypes.createPolicy("book", rules) : rules;
  return (markup) => new DOMParser().parseFromString(policy.createHTML(markup), "text/html");
})();

/** @type {(original: Element, linker: Linker) => Element | undefined} */
const harmlessElement = (original, linker) => {
  const isShape = original instanceof SVGElement;
  const name = original.localName;
  if (!(isShape ? SHAPES : ELEMENTS).has(name)) return undefined;

  const copy = isShape ? svg(name) : html(name);
  for (const attribute of original.attributes) {
    if (ATTRIBUTES.has(attribute.name)) copy.setAttribute(attribute.name, attribute.value);
  }
  // An ID could hide an element of the tour.
  if (original.id) copy.setAttribute("data-anchor", original.id);
  const indent = /^--hang: ?(\d+)$/.exec(original.getAttribute("style") || "");
  if (indent) copy.style.setProperty("--hang", indent[1]);

  const source = original.getAttribute("src") || "";
  if (name === "img" && source.startsWith("data:image/")) copy.setAttribute("src", source);
  const address = name === "a" && original.getAttribute("href");
  if (address && /^https?:\/\//.test(address)) {
    Object.assign(copy, { href: address, target: "_blank", rel: "noopener noreferrer" });
  } else if (address) {
    const own = linker(address);
    if (own) copy.setAttribute("href", own);
  }
  return copy;
};

/** @type {(markup: string, linker: Linker) => DocumentFragment} */
const harmlessCopy = (markup, linker) => {
  /** @type {(from: Node, to: ParentNode) => void} */
  const copyChildren = (from, to) => {
    for (const child of from.childNodes) {
      if (child instanceof Text) to.append(child.data);
      // The fields of a form can take the place of its properties.
      if (!(child instanceof Element) || child instanceof HTMLFormElement) continue;
      const copy = harmlessElement(child, linker);
      if (copy) to.append(copy);
      if (copy || !DROPPED.has(child.localName)) copyChildren(child, copy || to);
    }
  };
  const fragment = document.createDocumentFragment();
  copyChildren(parseInert(markup), fragment);
  return fragment;
};

/**
 * Gives each heading the anchor that mdBook would give it.
 * @type {(root: HTMLElement) => void}
 */
const addAnchors = (root) => {
  for (const heading of root.querySelectorAll(":is(h1, h2, h3, h4, h5, h6):not([data-anchor])")) {
    const words = (heading.textContent || "").trim().toLowerCase();
    heading.setAttribute("data-anchor", words.replace(/\s/g, "-").replace(/[^\p{L}\p{N}_-]/gu, ""));
  }
};
