// Makes mdBook's copy button copy only the commands of a block, without prompts and output.
(() => {
  /** @type {string | undefined} */
  let commands;
  document.addEventListener("click", (event) => {
    const button = event.target instanceof Element ? event.target.closest(".clip-button") : null;
    const block = button && button.closest("pre");
    commands = block ? block.dataset.commands : undefined;
  }, true);
  // The button copies during its click, and that causes this event.
  document.addEventListener("copy", (event) => {
    if (commands === undefined || !event.clipboardData) return;
    event.clipboardData.setData("text/plain", commands);
    event.preventDefault();
    commands = undefined;
  }, true);
})();
