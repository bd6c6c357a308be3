// Improves the search, and the layout on narrow screens. Without this script, the pages show the same text.

// On a phone, each row of a small table becomes a list. Its cells then show the header of their column.
for (const table of document.querySelectorAll("main table:not(.fields)")) {
  const heads = [...table.querySelectorAll("thead th")].map((head) => head.textContent.trim());
  if (heads.length < 3 || heads.length > 4) continue;
  table.classList.add("list");
  for (const row of table.tBodies[0].rows) {
    [...row.cells].forEach((cell, column) => (cell.dataset.head = heads[column]));
  }
}

// Browsers wrap lines after hyphens. This loop keeps an option such as `--no-agents` on one line.
for (const code of document.querySelectorAll("main :not(pre) > code, main pre.recorded .command")) {
  if (code.children.length > 0 || !/(^|\s)-/.test(code.textContent)) continue;
  const word = (text) => {
    if (!/^-.{1,24}$/.test(text)) return text;
    const option = document.createElement("span");
    option.className = "option";
    option.textContent = text;
    return option;
  };
  code.replaceChildren(...code.textContent.split(/(\s+)/).map(word));
}

// mdBook's index has only single words, without punctuation. For a query such as `@@` or `cluster up`,
// the sections that contain exactly this text come first.
if (window.elasticlunr) {
  const searchWords = elasticlunr.Index.prototype.search;
  elasticlunr.Index.prototype.search = function (query, options) {
    const byWords = searchWords.call(this, query, options);
    const phrase = query.trim().toLowerCase();
    if (/^\w*$/.test(phrase)) return byWords;

    const count = (text) => text.toLowerCase().replaceAll("\n", " ").split(phrase).length - 1;
    const exact = Object.entries(this.documentStore.docs)
      .map(([ref, doc]) => ({ ref, doc, score: 10 * count(doc.title) + count(doc.body) }))
      .filter(({ score }) => score > 0)
      .sort((one, other) => other.score - one.score);
    return [...exact, ...byWords.filter(({ ref }) => !exact.some((found) => found.ref === ref))];
  };
}
