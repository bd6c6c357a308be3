//! Lets the search find keys such as `after` and `where`.
//!
//! mdBook drops common English words from its index and from each query. Indexing them would not
//! help, because nearly every section contains "after". So this module lists the words that the
//! built pages format as code, and appends the list and `search.js` to mdBook's index.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::Context as _;
use chapters::project::limit::check_downward;
use serde::Deserialize as _;

// A heading or the first cell of a table row usually defines a key. Other places only mention it.
const HEADING_SCORE: u32 = 100;
const FIRST_CELL_SCORE: u32 = 10;
const MENTION_SCORE: u32 = 1;

/// For each word, its score in each section. A section's number is its position in mdBook's index.
type Scores = BTreeMap<String, BTreeMap<usize, u32>>;

/// Extends the search index of the built `pages`. Does nothing if the book has no search.
pub(super) fn add_keys(pages: &Path) -> anyhow::Result<()> {
    if !pages.is_dir() {
        return Ok(());
    }

    for entry in fs::read_dir(pages)? {
        let entry = entry?;
        let file = entry.path();
        // The rest of the name is a hash.
        let is_index = entry.file_name().to_string_lossy().starts_with("searchindex");
        if !is_index || file.extension().is_none_or(|extension| extension != "js") {
            continue;
        }

        let index = fs::read_to_string(&file)?;
        let Some(urls) = section_urls(&index) else { continue };
        let scores = serde_json::to_string(&score_pages(pages, &urls)?)?;
        let script = include_str!("search.js");
        fs::write(&file, format!("{index}\nwindow.search.keyScores = {scores};\n{script}"))?;
    }
    Ok(())
}

/// Reads the addresses of all sections from the index, which is JSON inside a JavaScript string.
fn section_urls(index: &str) -> Option<Vec<String>> {
    let (_, rest) = index.split_once("\"doc_urls\":")?;
    let json = rest.replace(r"\'", "'").replace(r"\\", r"\");
    Vec::<String>::deserialize(&mut serde_json::Deserializer::from_str(&json)).ok()
}

fn score_pages(pages: &Path, urls: &[String]) -> anyhow::Result<Scores> {
    let mut scores = Scores::new();
    let mut seen = BTreeSet::new();
    for (section, url) in urls.iter().enumerate() {
        let page = match url.split_once(".html#") {
            Some((stem, _)) => format!("{stem}.html"),
            None => url.clone(),
        };
        if !seen.insert(page.clone()) {
            continue;
        }

        check_downward("the search index", Path::new(&page))?;
        let html = fs::read_to_string(pages.join(&page))
            .with_context(|| format!("cannot read {page} for the search index"))?;
        score_page(&page, &html, section, urls, &mut scores);
    }
    Ok(scores)
}

/// Scores the inline code of a page, which starts with `section`. Code blocks do not count, because
/// their comments and outputs are ordinary English.
fn score_page(page: &str, html: &str, mut section: usize, urls: &[String], scores: &mut Scores) {
    let content = html.split_once("<main").map_or(html, |(_, content)| content);
    let mut score = MENTION_SCORE;
    let mut is_in_block = false;

    for (tag, text) in content.split('<').filter_map(|piece| piece.split_once('>')) {
        match tag.split(' ').next().unwrap_or_default() {
            "h1" | "h2" | "h3" | "h4" | "h5" | "h6" => {
                // The index counts a minor heading as part of the section above it.
                section = heading_section(page, tag, urls).unwrap_or(section);
                score = HEADING_SCORE;
            }
            "tr" => score = FIRST_CELL_SCORE,
            "/h1" | "/h2" | "/h3" | "/h4" | "/h5" | "/h6" | "/td" | "/th" => score = MENTION_SCORE,
            "pre" => is_in_block = true,
            "/pre" => is_in_block = false,
            "code" if !is_in_block => score_code(text, section, score, scores),
            _ => {}
        }
    }
}

fn heading_section(page: &str, tag: &str, urls: &[String]) -> Option<usize> {
    let (_, rest) = tag.split_once(" id=\"")?;
    let (id, _) = rest.split_once('"')?;
    let wanted = format!("{page}#{id}");
    urls.iter().position(|url| *url == wanted)
}

/// Scores each word of `code`, so that "for" finds `for_each`. A word on its own counts double.
fn score_code(code: &str, section: usize, score: u32, scores: &mut Scores) {
    let words = code.split(|letter: char| !letter.is_ascii_alphabetic());
    for word in words.filter(|word| !word.is_empty()) {
        let sections = scores.entry(word.to_ascii_lowercase()).or_default();
        *sections.entry(section).or_default() += if word == code { 2 * score } else { score };
    }
}
