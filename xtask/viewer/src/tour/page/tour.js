// One page of the tour: loads its text, and follows the server's board, which has the nodes and the results of all blocks.
/* global html, counted, createPlayer, harmlessCopy, addAnchors, action, askReader, createBlock, createPrompt */
/* global colourYamlBlocks, keepPosition, fetchPatiently, reloadIfIncomplete */
"use strict";

/**
 * @typedef {{path: string, title: string, part: string | null}} Listed
 * @typedef {{product: string, contents: Listed[], cluster: string, why_no_nodes: string | null, why_no_systemd: string | null}} Book
 * @typedef {{html: string, blocks: Part[], nodes: string[], starts_itself: boolean, has_systemd: boolean,
 *   has_toolkit: boolean, is_recorded: boolean}} PageText
 * @typedef {{generation: number, page: string, phase: string, has_picture: boolean, progress: string[]}} Nodes
 * @typedef {{nodes: Nodes, entries: [Job, Entry][], history: [number, Entry][]}} Changes
 */

/** The pause before the page connects again, in milliseconds. */
const RECONNECT_DELAY = 500;
const NO_ANSWER = "The tour has stopped. Start it again in your terminal, and open its new link.";
const INTERRUPTED = "The connection to the tour was interrupted. If nothing happens, try again.";
const headers = { Authorization: `Bearer ${location.hash.slice(1)}` };
const query = new URLSearchParams(location.search);

/** @type {(id: string) => HTMLElement} */
const element = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @type {(path: string, options?: RequestInit) => Promise<Response>} */
const request = async (path, options) => {
  const failure = options && options.method === "POST" ? INTERRUPTED : NO_ANSWER;
  const response = await fetchPatiently(path, { headers, ...options }).catch(() => Promise.reject(new Error(failure)));
  if (response.status === 413) throw new Error("This text is larger than the limit of 1 MiB.");
  if (!response.ok) throw new Error(await response.text());
  return response;
};

/** @type {(page: string, at?: string) => string} */
const addressOf = (page, at) => `?${new URLSearchParams(at ? { page, at } : { page })}${location.hash}`;

/** @type {(contents: Listed[], from: string) => Linker} */
const createLinker = (contents, from) => (address) => {
  /** @type {(path: string) => string} */
  const stem = (path) => new URL(path, "file:///").pathname.replace(/(\.md|\.html|\/)$/, "");
  try {
    const target = new URL(address, new URL(from, "file:///"));
    const page = contents.find(({ path }) => stem(path) === stem(target.href));
    return page && addressOf(page.path, decodeURIComponent(target.hash.slice(1)));
  } catch (error) {
    return undefined;
  }
};

const theme = () => localStorage.getItem("theme") || (matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light");

const drawTheme = () => {
  document.documentElement.style.colorScheme = theme();
  if (frames.length) frames[0].document.documentElement.style.colorScheme = theme();
  element("theme").textContent = theme() === "dark" ? "Light theme" : "Dark theme";
};

/**
 * Sends the reader's next command to the host that they have clicked in the picture.
 * @type {(click: Event) => void}
 */
const chooseNode = ({ target }) => {
  const host = /** @type {Element} */ (target).closest("[data-host]");
  if (!host) return;
  /** @type {HTMLSelectElement} */ (element("node")).value = host.getAttribute("data-host") || "";
  element("node").dispatchEvent(new Event("change"));
};

/** @type {(isShown: boolean) => void} */
const drawPicture = (isShown) => {
  if (!isShown) return element("picture").replaceChildren();
  if (element("picture").hasChildNodes()) return;
  const frame = html("iframe", { src: `view/?beside&theme=${theme()}${location.hash}`, title: "Dashboard" });
  frame.addEventListener("load", () => {
    // The browser's own error page belongs to another origin.
    if (!(/** @type {HTMLIFrameElement} */ (frame).contentDocument)) {
      setTimeout(() => frame.isConnected && element("picture").append(frame), RECONNECT_DELAY);
      return;
    }
    reloadIfIncomplete(frames[0]);
    frames[0].addEventListener("click", chooseNode, true);
  });
  element("picture").append(frame);
};

/** @type {(contents: Listed[], path: string) => void} */
const drawNavigation = (contents, path) => {
  /** @type {(page: Listed, text: string, attributes: Attributes) => HTMLElement} */
  const link = (page, text, attributes) => html("a", { href: addressOf(page.path), ...attributes }, text);
  for (const part of new Set(contents.map((page) => page.part))) {
    const links = contents.filter((page) => page.part === part).map((page) => link(page, page.title, { "aria-current": page.path === path }));
    element("contents").append(html("section", {}, part ? html("h2", {}, part) : "", html("ul", {}, ...links.map((it) => html("li", {}, it)))));
  }

  const at = contents.findIndex((page) => page.path === path);
  if (at < 0) return;
  document.title = contents[at].title;
  const previous = contents[at - 1];
  const next = contents[at + 1];
  if (previous) element("neighbours").append(link(previous, `\u2190 ${previous.title}`, { rel: "prev", class: "action" }));
  if (!next) return;
  element("neighbours").append(link(next, `${next.title} \u2192`, { rel: "next", class: "action" }));
  element("theme").before(link(next, `Next: ${next.title} \u2192`, { id: "next", class: "action" }));
};

/**
 * Puts a block before its place. Hidden blocks that follow each other share one folded section.
 * @type {(block: HTMLElement, isHidden: boolean, place: Element) => void}
 */
const insertBlock = (block, isHidden, place) => {
  if (!isHidden) return place.before(block);
  const before = place.previousElementSibling;
  const folded = before && before.matches("details.setup") ? before : html("details", { class: "setup" }, html("summary"));
  folded.append(block);
  folded.children[0].textContent = `The tour runs ${counted(folded.children.length - 1, "setup step")} for you here`;
  place.before(folded);
};

/** @type {(text: PageText, linker: Linker, abilities: Abilities) => ReturnType<typeof createBlock>[]} */
const drawText = (text, linker, abilities) => {
  const article = element("text");
  article.classList.toggle("has-records", text.is_recorded);
  // The blocks of pages that must run before this one have no place in its text.
  const top = html("div");
  article.replaceChildren(top, harmlessCopy(text.html, linker));
  const places = text.blocks.map((_, index) => article.querySelector(`[data-block="${index}"]`));

  const firstButton = abilities.canRun ? text.blocks.findIndex(({ role }) => ["commands", "file"].includes(role)) : -1;
  const blocks = text.blocks.map((part, index) => {
    const content = harmlessCopy(part.html, linker);
    const recording = part.role === "shown" && content.querySelector("figure.view[data-steps]");
    const block = createBlock(part, index, content, abilities);
    const place = places[index];
    if (place || part.role !== "shown") insertBlock(block.root, part.role.startsWith("hidden"), place ? place.closest("pre") || place : top);
    if (place) place.remove();
    // The reader is about to see the real thing, and a recording would push the first button out of sight.
    if (recording && index < firstButton) {
      recording.remove();
      // A recording with a folded answer has its question above it.
      const { previousElementSibling: question, nextElementSibling: answer } = block.root;
      if (question && answer instanceof HTMLDetailsElement) [question, answer].forEach((text) => text.remove());
    } else if (recording) {
      const root = html("div", { class: "player" });
      recording.children[0].replaceWith(root);
      createPlayer(root).add(JSON.parse(recording.getAttribute("data-steps") || "[]"));
    }
    return block;
  });
  for (const code of article.querySelectorAll("pre:not([class]) > code:only-child")) {
    if (code.parentElement && !(code.textContent || "").trim()) code.parentElement.remove();
  }
  addAnchors(article);
  colourYamlBlocks(article);
  return blocks;
};

/**
 * Adds the name of the tour's cluster to the commands in the prose that copy a file out of a node.
 * @type {(cluster: string) => void}
 */
const nameCluster = (cluster) => {
  for (const code of element("text").querySelectorAll(":not(pre) > code")) {
    const found = /^(cargo xtask cluster cp) (h\d+:.*)/.exec(code.textContent || "");
    if (found) code.textContent = `${found[1]} --name ${cluster} ${found[2]}`;
  }
};

/** @type {(text: PageText, phase: string, other?: Listed) => string} */
const phaseSentence = (text, phase, other) => {
  const nodes = counted(text.nodes.length, "node");
  if (phase === "failed") return "The nodes are not running.";
  if (phase === "starting") return text.starts_itself ? "Preparing the image for the nodes" : `Starting ${nodes}`;
  if (phase === "ready") return text.starts_itself ? "The blocks of this page start and remove its nodes." : "Ready. Click Run below a block.";
  const own = text.starts_itself ? "Click Run below the first block. A dashboard of the nodes will appear here." : `This page runs on ${nodes}, in containers on your machine.`;
  return other ? `${own} Starting will remove the nodes of \u201c${other.title}\u201d, with any edits on them.` : own;
};

/**
 * Reads the board while the tab is visible. A browser opens only six connections to a server, so hidden tabs must free theirs.
 * @type {(draw: (changes: Changes) => void) => Promise<void>}
 */
const followBoard = async (draw) => {
  const connection = new AbortController();
  const { signal } = connection;
  document.addEventListener("visibilitychange", () => connection.abort(), { signal });
  try {
    const body = /** @type {ReadableStream<Uint8Array>} */ ((await request("board", { signal })).body);
    const reader = body.getReader();
    const decoder = new TextDecoder();
    element("alert").textContent = "";
    let rest = "";
    for (let piece = await reader.read(); !piece.done && !document.hidden; piece = await reader.read()) {
      const lines = (rest + decoder.decode(piece.value, { stream: true })).split("\n");
      rest = lines.pop() || "";
      for (const line of lines.filter(Boolean)) draw(JSON.parse(line));
    }
  } catch (error) {
    // A stream that breaks off throws a TypeError. The next attempt shows whether the tour has stopped.
    if (!signal.aborted && !(error instanceof TypeError)) {
      drawPicture(false);
      element("alert").textContent = NO_ANSWER;
      element("phase").textContent = "Not connected";
    }
  }
  connection.abort();
  if (document.hidden) drawPicture(false);
  if (document.hidden) document.addEventListener("visibilitychange", () => followBoard(draw), { once: true });
  else setTimeout(() => followBoard(draw), RECONNECT_DELAY);
};

/** @type {(book: Book, path: string, text: PageText) => void} */
const drawPage = (book, path, text) => {
  /** @type {Wisher} */
  const wish = (what) => request(`wish/${encodeURIComponent(path)}`, { method: "POST", body: JSON.stringify(what) })
    .then((response) => response.json(), (error) => ({ refusal: error.message }));
  const whyLocked = book.why_no_nodes || (text.has_systemd && book.why_no_systemd) || "";
  /** @type {Nodes | undefined} */
  let shownNodes;
  const blocks = drawText(text, createLinker(book.contents, path), {
    wish, path, canRun: !book.why_no_nodes, canEdit: !whyLocked,
    currentNodes: () => `${book.cluster} ${shownNodes ? shownNodes.generation : 0}`,
    openFile: async (block) => (await request(`file/${encodeURIComponent(path)}/${block}`)).json(),
  });
  nameCluster(book.cluster);

  element("cluster").hidden = !text.blocks.some(({ role }) => role === "commands" || role === "file");
  element("locked").textContent = whyLocked;
  const anchor = element("text").querySelector(`[data-anchor="${CSS.escape(query.get("at") || "")}"]`);
  const holdPosition = keepPosition(element("text"), path, anchor);
  if (element("cluster").hidden || book.why_no_nodes) return;
  const typed = createPrompt(book.cluster, text, wish, holdPosition);

  /** @type {(sentence: string) => void} */
  const askToReset = (sentence) => askReader(element("consent"), sentence, action("Delete the nodes", "discard", () => wish("reset")));
  element("start").addEventListener("click", async () => {
    const { refusal, needs_reset } = await wish("start");
    if (refusal && needs_reset) askToReset(refusal);
  });
  element("reset").addEventListener("click", () => {
    askToReset("Reset deletes the nodes, with any edits on them. What you typed in open editors stays.");
  });
  const refreshEditors = () => shownNodes && blocks.forEach((block) => block.refresh());
  // The reader may come back from a shell in which they have changed a file.
  addEventListener("focus", refreshEditors);

  /** @type {(changes: Changes) => void} */
  const drawChanges = ({ nodes, entries, history }) => {
    const areNew = !shownNodes || nodes.generation !== shownNodes.generation;
    shownNodes = nodes;
    if (areNew) {
      element("consent").replaceChildren();
      [...blocks, typed].forEach((result) => result.show());
      drawPicture(false);
    }
    const isOurs = nodes.page === path;
    const phase = isOurs ? nodes.phase : "absent";
    const hasNodes = phase === "starting" || phase === "ready";
    const sentence = phaseSentence(text, phase, book.contents.find((page) => page.path === nodes.page && nodes.phase !== "failed"));
    if (element("phase").textContent !== sentence) element("phase").textContent = sentence;
    element("cluster").dataset.phase = phase;
    element("progress").textContent = isOurs ? nodes.progress.join("\n") : "";
    element("start").hidden = hasNodes || text.starts_itself;
    element("reset").hidden = !hasNodes;
    element("prompt").hidden = phase !== "ready" || Boolean(whyLocked);
    drawPicture(isOurs && nodes.has_picture);
    for (const [job, entry] of isOurs ? entries : []) (job === "typed" ? typed : blocks[job.block]).show(entry);
    typed.addHistory(history);
    if (areNew || entries.some(([, entry]) => entry.verdict)) refreshEditors();
  };
  // The first changes bring all earlier outputs, which move the text.
  followBoard((changes) => shownNodes ? drawChanges(changes) : holdPosition(() => drawChanges(changes)));
};

const load = async () => {
  /** @type {Book} */
  const book = await (await request("book")).json();
  const path = query.get("page") || book.contents[0].path;
  element("product").textContent = book.product;
  drawNavigation(book.contents, path);
  drawPage(book, path, await (await request(`text/${encodeURIComponent(path)}`)).json());
};

element("theme").addEventListener("click", () => {
  localStorage.setItem("theme", theme() === "dark" ? "light" : "dark");
  drawTheme();
});
addEventListener("keydown", ({ key }) => key === "Escape" && element("menu").removeAttribute("open"));
element("skip").addEventListener("click", () => element("text").focus());
addEventListener("hashchange", () => location.reload());
drawTheme();
load().catch((error) => element("alert").textContent = error.message);
