// The command line below the picture. The server keeps its earlier commands and their outputs.
/* global html, element, createResult */
/* exported createPrompt */
"use strict";

/**
 * @param {string} cluster
 * @param {PageText} text
 * @param {Wisher} wish
 * @param {(change: () => void) => void} holdPosition Keeps the reading position while the width of the text changes.
 */
const createPrompt = (cluster, { nodes, has_toolkit }, wish, holdPosition) => {
  const choice = /** @type {HTMLSelectElement} */ (element("node"));
  const command = /** @type {HTMLInputElement} */ (element("command"));
  const outputs = element("outputs");
  const latest = createResult(element("prompt"), "typed", wish);
  /** The version of the newest earlier command that is shown. */
  let newestShown = 0;
  /** How many commands the reader has gone back with the arrow keys. */
  let stepsBack = 0;

  /** @type {(size: string) => void} */
  const resize = (size) => {
    sessionStorage.setItem("output size", size);
    holdPosition(() => document.body.dataset.outputs = size);
    element("enlarge").textContent = size === "large" ? "Shrink" : "Enlarge";
    element("fold").textContent = size === "hidden" ? "Show output" : "Hide output";
    outputs.scrollTop = outputs.scrollHeight;
  };

  const drawShellCommand = () => {
    const node = choice.value || nodes[0];
    element("shell").textContent = has_toolkit ? `cargo xtask cluster shell --name ${cluster} ${node}`
      : `docker exec -it quorate-${cluster}-h${nodes.indexOf(node) + 1} sh`;
  };

  /** @type {(text: string) => void} */
  const setUnsent = (text) => {
    stepsBack = 0;
    sessionStorage.setItem("command", text);
    if (command.value !== text) command.value = text;
  };

  /** @type {(steps: number) => void} */
  const goBack = (steps) => {
    const earlier = [...outputs.querySelectorAll("[data-kind=command]")].map((line) => (line.textContent || "").trimEnd());
    const commands = [sessionStorage.getItem("command") || "", ...new Set(earlier.reverse())];
    stepsBack = Math.max(0, Math.min(stepsBack + steps, commands.length - 1));
    command.value = commands[stepsBack];
  };

  /** @type {(change: () => void) => void} */
  const followEnd = (change) => {
    const isAtEnd = outputs.scrollTop + outputs.clientHeight >= outputs.scrollHeight - 4;
    change();
    if (isAtEnd) outputs.scrollTop = outputs.scrollHeight;
  };

  /** @type {(history: [number, Entry][]) => void} */
  const addHistory = (history) => followEnd(() => {
    for (const [version, entry] of history.filter(([version]) => version > newestShown)) {
      newestShown = version;
      const root = html("div");
      const result = createResult(root, "typed", wish);
      result.show(entry);
      root.append(result.output, root.dataset.state === "passed" ? "" : result.sentence);
      latest.output.before(root);
    }
  });

  element("prompt").addEventListener("submit", async (event) => {
    event.preventDefault();
    const text = command.value;
    setUnsent("");
    resize(document.body.dataset.outputs === "large" ? "large" : "small");
    const { refusal } = await wish({ type: { nodes: choice.value ? [choice.value] : nodes, command: text } });
    if (!refusal) return;
    latest.sentence.textContent = refusal;
    if (!command.value) setUnsent(text);
  });
  command.addEventListener("input", () => setUnsent(command.value));
  command.addEventListener("keydown", (event) => {
    if (event.key === "c" && event.ctrlKey && !latest.stop.hidden) latest.stop.click();
    if (event.key !== "ArrowUp" && event.key !== "ArrowDown") return;
    event.preventDefault();
    goBack(event.key === "ArrowUp" ? 1 : -1);
  });
  for (const event of ["pointerdown", "copy"]) element("shell").addEventListener(event, () => wish("shell"));
  choice.addEventListener("change", drawShellCommand);
  for (const [id, size] of [["enlarge", "large"], ["fold", "hidden"]]) {
    element(id).addEventListener("click", () => resize(document.body.dataset.outputs === size ? "small" : size));
  }

  choice.append(...nodes.map((node) => new Option(node)));
  if (nodes.length > 1) choice.append(new Option("all nodes", ""));
  outputs.append(latest.output);
  element("fold").before(latest.sentence, latest.stop);
  command.value = sessionStorage.getItem("command") || "";
  resize(sessionStorage.getItem("output size") || "small");
  drawShellCommand();
  return { addHistory, show: (/** @type {Entry=} */ entry) => followEnd(() => latest.show(entry)) };
};
