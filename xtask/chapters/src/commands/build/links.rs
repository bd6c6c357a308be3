//! Checks that all links between built pages have a target, and that a page loads only pictures
//! from other machines. Also repairs the links that mdBook breaks, or that fail below a path.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::OnceLock;

use percent_encoding::percent_decode_str;
use regex::{Captures, Regex};

use crate::document::source::beside;

/// Repairs the links of the built pages. If mdBook has made `index.html` from a chapter in a
/// subdirectory, `first` is the path of that chapter.
pub fn repair(pages: &Path, first: Option<&str>) -> anyhow::Result<()> {
    let files = super::files(pages)?;
    for name in files.iter().filter(|name| Path::new(name).extension() == Some("html".as_ref())) {
        let Ok(html) = fs::read_to_string(pages.join(name)) else { continue };
        let source = first.filter(|_| name == "index.html");
        let repaired = repaired(name, &html, source, &files);
        if repaired != html {
            fs::write(pages.join(name), repaired)?;
        }
    }
    Ok(())
}

/// The page at `path` with working links in its text. They were written for `source`, if the page
/// is a copy of that chapter.
fn repaired(path: &str, html: &str, source: Option<&str>, files: &BTreeSet<String>) -> String {
    let Some((start, end)) = html.find("<main>").zip(html.rfind("</main>")) else {
        return html.to_owned();
    };
    let Some(text) = html.get(start..end) else { return html.to_owned() };

    let repair = |found: &Captures<'_>| {
        let link = &found[1];
        let (target, rest) = link.split_at(link.find(['#', '?']).unwrap_or(link.len()));
        let tag = &found[0][..found[0].len() - link.len() - 1];
        if target.is_empty() || outside(target) || has_scheme(target) {
            return found[0].to_owned();
        }
        if let Some(from_root) = target.strip_prefix('/') {
            let Some(file) = file_for(from_root, files) else { return found[0].to_owned() };
            return format!("{tag}{}{file}{rest}\"", "../".repeat(path.matches('/').count()));
        }

        let mut target = match source.and_then(|source| source.rsplit_once('/')) {
            Some((directory, _)) => format!("{directory}/{target}"),
            None => target.to_owned(),
        };
        // mdBook renames the chapter `README.md`, but not the links to it.
        let name = target.rfind('/').map_or(0, |slash| slash + 1);
        let index = format!("{}index.html", &target[..name]);
        let exists = |target: &str| files.contains(&beside(path, &decoded(target)));
        if target[name..].eq_ignore_ascii_case("readme.html") && !exists(&target) && exists(&index)
        {
            target = index;
        }

        format!("{tag}{target}{rest}\"")
    };
    format!("{}{}{}", &html[..start], links().replace_all(text, repair), &html[end..])
}

/// The file of the book that a link from the root means. Other generators leave out the ending.
fn file_for(link: &str, files: &BTreeSet<String>) -> Option<String> {
    let stem = link.trim_end_matches('/');
    let is_readme = |name: &str| name.eq_ignore_ascii_case("readme.html");
    let directory = match stem.rsplit_once('/') {
        Some((directory, name)) if is_readme(name) => directory,
        None if is_readme(stem) => "",
        _ => stem,
    };
    let index = format!("{directory}/index.html").trim_start_matches('/').to_owned();
    [stem.to_owned(), index, format!("{stem}.html")]
        .into_iter()
        .find(|candidate| files.contains(&decoded(candidate)))
}

/// Returns one message for each dead link, and for each URL that a page loads from another machine.
/// `pages` maps the path of each HTML or CSS file to its content. `files` holds the paths of all
/// files.
pub(crate) fn check(pages: &BTreeMap<String, String>, files: &BTreeSet<String>) -> Vec<String> {
    let anchors: BTreeMap<&str, BTreeSet<&str>> =
        pages.iter().map(|(path, html)| (path.as_str(), values(html, ids()))).collect();
    let mut wrong = Vec::new();
    for (path, html) in pages {
        for url in loaded(html) {
            wrong.push(format!("{path} loads {url} from another machine"));
        }
        for link in values(html, links()) {
            if outside(link) || has_scheme(link) {
                continue;
            }
            if link.starts_with('/') {
                wrong.push(format!(
                    "{path} links to {link}, which is not in the book; for another page of your \
                     site, write its whole address"
                ));
                continue;
            }
            let (target, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = target.split('?').next().unwrap_or_default();
            let mut full =
                if target.is_empty() { path.clone() } else { beside(path, &decoded(target)) };
            if !files.contains(&full) {
                // A server answers for a directory with its index.
                full = beside(&format!("{full}/"), "index.html").trim_start_matches('/').to_owned();
            }
            if !files.contains(&full) {
                wrong.push(format!("{path} links to {link}, which does not exist"));
            } else if !["", "top"].contains(&anchor)
                && anchors.get(full.as_str()).is_some_and(|known| {
                    !known.contains(anchor) && !known.contains(decoded(anchor).as_str())
                })
            {
                wrong.push(format!("{path} links to {link}, but {full} has no such anchor"));
            }
        }
    }
    wrong
}

/// Whether a link starts like `tel:`.
fn has_scheme(link: &str) -> bool {
    url::Url::parse(link).is_ok()
}

/// A part of a link, as the name of a file or an anchor.
fn decoded(part: &str) -> String {
    percent_decode_str(&part.replace("&amp;", "&")).decode_utf8_lossy().into_owned()
}

fn outside(url: &str) -> bool {
    ["http://", "https://", "//", "mailto:"].iter().any(|start| url.starts_with(start))
}

/// Returns the external URLs that a browser would load automatically, for scripts, styles or fonts.
/// A picture, such as a badge, cannot change its page.
fn loaded(html: &str) -> BTreeSet<&str> {
    let found = loads().captures_iter(html).filter_map(|one| one.get(1));
    found.map(|url| url.as_str()).filter(|url| outside(url)).collect()
}

fn values<'a>(html: &'a str, what: &Regex) -> BTreeSet<&'a str> {
    what.captures_iter(html).filter_map(|one| one.get(1)).map(|value| value.as_str()).collect()
}

fn ids() -> &'static Regex {
    static IDS: OnceLock<Regex> = OnceLock::new();
    IDS.get_or_init(|| {
        Regex::new(r#"(?:\sid|<a\s+name)="([^"]+)""#).expect("a constant that compiles")
    })
}

fn links() -> &'static Regex {
    static LINKS: OnceLock<Regex> = OnceLock::new();
    let text = r#"<[a-z]+\s[^>]*?(?:href|src)="([^"]+)""#;
    LINKS.get_or_init(|| Regex::new(text).expect("a constant that compiles"))
}

fn loads() -> &'static Regex {
    static LOADS: OnceLock<Regex> = OnceLock::new();
    let text = concat!(
        r#"(?:<(?:script|link|iframe|source|video|audio)\s[^>]*?(?:href|src)="|"#,
        r#"url\(["']?|@import\s+["'])([^"')]+)"#
    );
    LOADS.get_or_init(|| Regex::new(text).expect("a constant that compiles"))
}

#[cfg(test)]
mod tests {

    use super::*;

    fn check_one(html: &str) -> Vec<String> {
        let other = ("b/two.html".to_owned(), "<h1 id=\"high\">x</h1>".to_owned());
        let pages = BTreeMap::from([("a.html".to_owned(), html.to_owned()), other]);
        check(&pages, &pages.keys().cloned().chain(["x.css".to_owned()]).collect())
    }

    #[test]
    fn good_links_and_links_for_readers_pass() {
        let html =
            "<link href=\"x.css\"><a href=\"b/two.html#high\">x</a><a href=\"https://x.y/\">";
        assert_eq!(check_one(html), Vec::<String>::new());
        assert_eq!(check_one("<img src=\"https://x.y/badge.svg\">"), Vec::<String>::new());
    }

    #[test]
    fn link_passes_in_each_spelling_that_a_browser_follows() {
        let index = ("a b/index.html".to_owned(), "<a name=\"é\"></a>".to_owned());
        for link in ["a%20b/", "a%20b/index.html#%C3%A9", "#top", "tel:110", "./"] {
            let page = ("index.html".to_owned(), format!("<a href=\"{link}\">"));
            let pages = BTreeMap::from([page, index.clone()]);
            assert_eq!(check(&pages, &pages.keys().cloned().collect()), Vec::<String>::new());
        }
    }

    #[test]
    fn links_that_would_break_are_repaired() {
        let files = ["index.html", "a/index.html", "a/b.html"].map(str::to_owned).into();
        let page = |link: &str| format!("<a href=\"b.html\"><main><a href=\"{link}\"></main>");
        for (path, source, link, expected) in [
            ("a/b.html", None, "README.html#c", "index.html#c"),
            ("a/b.html", None, "../none/README.html", "../none/README.html"),
            ("index.html", Some("a/b.md"), "readme.html", "a/index.html"),
            ("index.html", Some("a/b.md"), "c.png", "a/c.png"),
            ("index.html", Some("a/b.md"), "#c", "#c"),
            ("a/b.html", None, "/a/b.html#c", "../a/b.html#c"),
            ("a/b.html", None, "/", "../index.html"),
            ("a/b.html", None, "/a/README.html", "../a/index.html"),
            ("index.html", Some("a/b.md"), "/a/b/", "a/b.html"),
            ("a/b.html", None, "/none.html", "/none.html"),
            ("a/b.html", None, "//x.y/a", "//x.y/a"),
            ("index.html", Some("a/b.md"), "https://x.y/README.html", "https://x.y/README.html"),
        ] {
            assert_eq!(repaired(path, &page(link), source, &files), page(expected));
        }
    }

    #[test]
    fn each_kind_of_link_defect_is_reported() {
        for (html, expected) in [
            ("<a href=\"none.html\">", "a.html links to none.html, which does not exist"),
            ("<a href=\"b/two.html#low\">", "b/two.html has no such anchor"),
            ("<a href=\"/blog/\">", "a.html links to /blog/, which is not in the book"),
            ("<a class=\"x\" href=\"#low\">", "a.html has no such anchor"),
            ("<script src=\"https://x.y/z.js\">", "loads https://x.y/z.js from another machine"),
            ("<style>@import \"//x.y/z.css\"</style>", "loads //x.y/z.css"),
            ("<style>a { src: url(https://x.y/f.woff) }</style>", "loads https://x.y/f.woff"),
        ] {
            let wrong = check_one(html);
            assert!(wrong.iter().any(|text| text.contains(expected)), "{html}: {wrong:?}");
        }
    }
}
