// What the browser remembers across links and reloads, and the reading position.
/* exported recall, remember, keepPosition */
"use strict";

/** @type {Set<string>} The keys whose values the browser has refused to store. */
const unstoredKeys = new Set();

/** @type {(key: string) => any} */
const recall = (key) => {
  try {
    return JSON.parse(localStorage.getItem(key) || "null");
  } catch (error) {
    return null;
  }
};

/** @type {(key: string, value: unknown) => void} */
const remember = (key, value) => {
  try {
    if (value === null) localStorage.removeItem(key);
    else localStorage.setItem(key, JSON.stringify(value));
    unstoredKeys.delete(key);
  } catch (error) {
    unstoredKeys.add(key);
  }
};

addEventListener("beforeunload", (event) => {
  if (unstoredKeys.size) event.preventDefault();
});

/**
 * Scrolls to where the reader was, or to the anchor of a link that they have just followed. A position names an element, because the
 * outputs above it come and go. Returns a function that keeps the position during a change of the page.
 * @type {(article: HTMLElement, path: string, anchor: Element | null) => (change: () => void) => void}
 */
const keepPosition = (article, path, anchor) => {
  const key = `position ${path}`;
  const parts = [...article.children];
  const position = () => {
    const index = parts.findIndex((part) => part.getBoundingClientRect().bottom > 0);
    return index < 0 ? null : { index, top: parts[index].getBoundingClientRect().top };
  };
  /** @type {(to: ReturnType<typeof position>) => void} */
  const restore = (to) => {
    if (to && parts[to.index]) scrollBy(0, parts[to.index].getBoundingClientRect().top - to.top);
  };

  // Each entry of the history has its own position, for Back and for a reload.
  history.scrollRestoration = "manual";
  const saved = history.state || (anchor ? null : recall(key));
  const goToStart = () => saved || !anchor ? restore(saved) : anchor.scrollIntoView();
  goToStart();
  let startY = scrollY;

  const save = () => {
    remember(key, position());
    history.replaceState(position(), "");
  };
  for (const event of ["scrollend", "beforeunload"]) addEventListener(event, save);

  return (change) => {
    const moved = scrollY === startY ? null : position();
    change();
    if (moved) restore(moved);
    else goToStart();
    startY = moved ? NaN : scrollY;
  };
};
