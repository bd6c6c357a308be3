// Answers a query that consists only of words that mdBook drops, such as "after". search.rs computes the scores.
{
  const { elasticlunr, search } = /** @type {any} */ (window);
  const searchWords = elasticlunr.Index.prototype.search;

  /** @type {(this: any, query: string, options: object) => {ref: string}[]} */
  const searchWithKeys = function (query, options) {
    /** @type {{ref: string}[]} */
    const found = searchWords.call(this, query, options);
    // In a question such as "how to add a user", the common words are not keys.
    if (this.pipeline.run(elasticlunr.tokenizer(query)).length > 0) return found;

    const totals = new Map();
    for (const word of query.toLowerCase().split(/[^a-z]+/)) {
      for (const [ref, score] of Object.entries(search.keyScores[word] || {})) {
        totals.set(ref, (totals.get(ref) || 0) + score);
      }
    }
    for (const { ref } of found) totals.delete(ref);

    const keys = [...totals].map(([ref, score]) => ({ ref, score, doc: this.documentStore.getDoc(ref) }));
    return [...found, ...keys.sort((one, other) => other.score - one.score)];
  };
  elasticlunr.Index.prototype.search = searchWithKeys;
}
