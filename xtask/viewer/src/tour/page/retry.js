// Chromium drops all open requests when the machine's network changes, and it changes whenever a container starts.
/* exported reloadIfIncomplete, fetchPatiently */
"use strict";

/** The pause before a dropped request is repeated, in milliseconds. */
const REQUEST_RETRY_DELAY = 500;
const REQUEST_ATTEMPTS_MAX = 8;

/**
 * Loads a page again if one of its scripts or styles has got no response.
 * @type {(page: Window) => void}
 */
const reloadIfIncomplete = (page) => {
  const files = /** @type {any[]} */ (page.performance.getEntriesByType("resource"));
  if (!files.some(({ name, responseStatus }) => /\.(js|css)$/.test(name) && responseStatus === 0)) return;
  setTimeout(() => page.location.reload(), REQUEST_RETRY_DELAY);
};

/**
 * Repeats a dropped request, unless it changes something and may have arrived.
 * @type {(path: string, options: RequestInit) => Promise<Response>}
 */
const fetchPatiently = async (path, options) => {
  for (let attempt = 1; ; attempt++) {
    try {
      const response = await fetch(path, options);
      // The body can be dropped too. Only a stream has a signal, and its reader connects again by itself.
      if (!options.signal) await response.clone().arrayBuffer();
      return response;
    } catch (error) {
      if (options.method === "POST" || attempt === REQUEST_ATTEMPTS_MAX || !(error instanceof TypeError)) throw error;
      await new Promise((resolve) => setTimeout(resolve, REQUEST_RETRY_DELAY));
    }
  }
};

addEventListener("load", () => reloadIfIncomplete(window));
