// Returns the layout and the HTML of the open page. The check of the built book runs this script in the browser.
(async () => {
  await document.fonts.ready;
  const width = document.documentElement.clientWidth;
  const name = (element) => {
    const kind = [element.localName, ...element.classList].join(".");
    const text = element.textContent.trim().replace(/\s+/g, " ").slice(0, 40);
    return `<${kind}> ${text}`;
  };
  // Whether the element is in something that scrolls sideways, so that it may be wider than the screen. The page itself does not count.
  const moves = (element) => {
    for (let one = element; one && one.localName !== "main" && one !== document.body; one = one.parentElement) {
      const style = getComputedStyle(one);
      if (["auto", "scroll"].includes(style.overflowX)) return true;
    }
    return false;
  };
  const wide = [];
  const places = [];
  for (const element of document.querySelectorAll("body *")) {
    const box = element.getBoundingClientRect();
    if (box.width === 0 || box.height === 0) continue;
    places.push(`${name(element)} ${[box.x, box.y, box.width, box.height].map(Math.round).join(" ")}`);
    const inner = wide.length > 0 && wide[wide.length - 1].contains(element);
    if (box.right > width + 1 && !inner && !moves(element)) wide.push(element);
  }
  const page = document.scrollingElement;
  if (page.scrollWidth > width + 1 && wide.length === 0) wide.push(page);
  return {
    wide: wide.map((element) => `${name(element)} reaches ${Math.round(element.getBoundingClientRect().right)}`),
    places,
    height: page.scrollHeight,
    html: document.documentElement.outerHTML,
  };
})()
