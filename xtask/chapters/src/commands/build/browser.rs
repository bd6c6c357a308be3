//! Opens the built pages in a real browser: in phone and desktop size, with light and dark colours.
//!
//! A page fails if it is wider than the screen, prints a message to the console, or requests
//! anything outside the book's folder. Both colour schemes must have the same layout. The command
//! output on a page must match the output that was recorded when the commands ran.

use std::path::Path;
use std::sync::LazyLock;

use regex::Regex;
use serde::Deserialize;
use serde_json::Value;
use url::Url;

use super::devtools::{Tab, View, program, said};
use super::{progress, shown};
use crate::document::{Action, Made};
use crate::project::{Page, Project, documents, inputs, records};
use crate::record::BlockRecord;

/// The width and height of a phone's screen, in CSS pixels.
const PHONE: (u32, u32) = (390, 844);
/// The size of the browser window on a desktop computer.
const DESK: (u32, u32) = (1440, 900);
/// The combinations of size and colour scheme in which each page is opened. The order matters: the
/// layout of each dark view is compared with the light view before it.
const VIEWS: [View; 4] = [
    View { name: "phone-light", size: PHONE, phone: true, dark: false },
    View { name: "phone-dark", size: PHONE, phone: true, dark: true },
    View { name: "desk-light", size: DESK, phone: false, dark: false },
    View { name: "desk-dark", size: DESK, phone: false, dark: true },
];
/// The script that inspects a page.
const LOOK: &str = include_str!("look.js");
/// Maximum height of a screenshot. Longer pages are cut off, because their top part is enough to
/// judge the layout.
const LOWEST: u64 = 6_000;

/// The result of the [`LOOK`] script.
#[derive(Debug, Default, Deserialize)]
struct Looks {
    /// Elements that are wider than the screen and cannot be scrolled.
    wide: Vec<String>,
    /// The position of every element.
    places: Vec<String>,
    /// The full height of the page.
    height: u64,
    /// The document after its scripts ran.
    html: String,
}

/// Opens each page with each screen size and colour scheme in [`VIEWS`]. Returns the problems, each
/// with its page. If `pictures` is set, writes screenshots into that folder.
pub(crate) fn check(
    project: &Project,
    out: &Path,
    pictures: Option<&Path>,
) -> anyhow::Result<Vec<String>> {
    let mut tab = Tab::open(&program()?)?;
    let base = Url::from_directory_path(std::path::absolute(out)?)
        .map_err(|()| anyhow::anyhow!("cannot convert {} to a URL", out.display()))?
        .to_string();
    let (mut wrong, mut blocks) = (Vec::new(), 0);
    let pages = documents::all(project)?;
    if let Some(folder) = pictures {
        std::fs::create_dir_all(folder)?;
    }
    let progress = progress("browser", pages.len());
    for page in &pages {
        progress.step();
        let name = page.html();
        let record = records::read(project, &page.chapter.name)?;
        let files = inputs::files(project, &page.chapter);
        blocks += record.blocks.len();
        let mut light = Looks::default();
        for view in VIEWS {
            tab.view(view)?;
            tab.go(&format!("{base}{name}"))?;
            let looks: Looks = serde_json::from_value(tab.value(LOOK)?)?;
            if let Some(folder) = pictures {
                let file = format!("{}-{}.png", name.replace('/', "-"), view.name);
                let height = looks.height.min(LOWEST);
                std::fs::write(folder.join(file), tab.picture(view, height)?)?;
            }
            let mut found = faults(&looks, &tab.events(), &base);
            if view.dark {
                found.extend(moved(&light.places, &looks.places));
            } else {
                found.extend(shown::differing(&page.chapter, &record, &files, &looks.html));
                light = looks;
            }
            wrong.extend(found.into_iter().map(|one| format!("{name} ({}): {one}", view.name)));
        }
    }
    let found = search(&mut tab, project, &pages, &base, &mut wrong)?;
    if wrong.is_empty() {
        let (pages, views) = (pages.len(), VIEWS.len());
        println!(
            "browser checked {pages} pages in {views} views; {blocks} blocks match their \
             records; {found}"
        );
    }
    Ok(wrong)
}

/// Checks that the book's search also covers the output of commands. Searches for a word that
/// occurs only in such output. Returns a short description of this search, which the caller prints
/// in its summary.
fn search(
    tab: &mut Tab,
    project: &Project,
    pages: &[Page],
    base: &str,
    wrong: &mut Vec<String>,
) -> anyhow::Result<String> {
    let (mut texts, mut shown) = (String::new(), Vec::new());
    for page in pages {
        texts.push_str(&page.chapter.source.text());
        let records = records::read(project, &page.chapter.name)?.blocks;
        shown.extend(records.into_iter().map(|record| (page, record)));
    }
    let Some((word, page)) = only_recorded(&texts, &shown) else {
        return Ok("no word appears only in outputs, so the search was not tested".to_owned());
    };
    let name = page.html();
    tab.go(&format!("{base}index.html?search={word}"))?;
    // Recognise search results by `?highlight=`, which no other link has.
    let link = format!("a[href*=\"{name}?highlight=\"]");
    let comes = format!(
        "new Promise((done) => {{\
           const look = () => document.querySelector('{link}') && done(true);\
           new MutationObserver(look).observe(document, {{childList: true, subtree: true}});\
           look();\
           setTimeout(() => done(false), 10000);\
         }})"
    );
    if tab.value(&comes)? != true {
        let text = "does not find the page";
        wrong.push(format!("index.html: a search for `{word}` {text} {name}"));
    }
    let found = faults(&Looks::default(), &tab.events(), base).into_iter();
    wrong.extend(found.map(|one| format!("index.html, searching: {one}")));
    Ok(format!("a search for `{word}`, which occurs only in output, finds {name}"))
}

/// Picks a search term that occurs only in recorded output. Returns the term and the page that
/// contains it. If the book's search finds the term, then the search index includes recorded
/// output.
///
/// The term must appear in the recorded output of exactly one page, and in no Markdown source. Such
/// terms can exist because a chapter's Markdown may replace output lines with `...`. The recorded
/// output still contains those lines.
fn only_recorded<'a>(texts: &str, shown: &[(&'a Page, BlockRecord)]) -> Option<(String, &'a Page)> {
    static WORD: LazyLock<Regex> =
        LazyLock::new(|| Regex::new("^[a-z]{6,20}$").expect("a valid pattern"));
    let texts = texts.to_lowercase();
    let mut words: Vec<(&str, &Page)> = Vec::new();
    for (page, record) in shown {
        let text = page.chapter.blocks.iter().any(|block| {
            let shown = block.id.as_ref() == Some(&record.id) && !block.hide;
            let made = matches!(
                &block.action,
                Action::Made { made: Made::Fields(_) | Made::Commands, .. }
            );
            shown && (made || matches!(block.action, Action::Console(_)))
        });
        let lines = record.steps.iter().flat_map(|step| &step.lines).filter(|_| text);
        let all = lines.flat_map(|line| line.split_whitespace());
        words.extend(all.filter(|word| WORD.is_match(word)).map(|word| (word, *page)));
    }
    let alone = |(word, page): &&(&str, &Page)| {
        let same = |(other, at): &(&str, &Page)| other != word || at.path == page.path;
        // The search compares stems. With a common stem, the page may not be among the results.
        !texts.contains(&word[..5]) && words.iter().all(same)
    };
    words.iter().find(alone).map(|(word, page)| ((*word).to_owned(), *page))
}

/// Lists the problems of a page: elements that are too wide, console messages, and requests for
/// anything outside the book's folder.
fn faults(looks: &Looks, events: &[Value], base: &str) -> Vec<String> {
    let wide = looks.wide.iter().map(|one| format!("wider than the screen: {one}"));
    let said = events.iter().filter_map(said);
    let said = said.map(|line| format!("the browser's console says: {line}"));
    let asked = events.iter().filter_map(|event| asked(event, base));
    wide.chain(said).chain(asked.map(|url| format!("the page requests {url}"))).collect()
}

/// Returns the URL if this browser event is a request for something outside the book's folder.
/// Inline URLs such as `data:` do not count.
fn asked(event: &Value, base: &str) -> Option<String> {
    let url = match event["method"].as_str()? {
        "Network.requestWillBeSent" => event["params"]["request"]["url"].as_str()?,
        "Network.webSocketCreated" => event["params"]["url"].as_str()?,
        _ => return None,
    };
    let own = [base, "data:", "blob:", "about:"].iter().any(|start| url.starts_with(start));
    (!own).then(|| url.to_owned())
}

/// Reports the first element whose position differs between the light and the dark view. Colours
/// must not move anything.
fn moved(light: &[String], dark: &[String]) -> Option<String> {
    let at = light.iter().zip(dark).position(|(one, other)| one != other);
    let at = at.or((light.len() != dark.len()).then(|| light.len().min(dark.len())))?;
    let one = |places: &[String]| places.get(at).cloned().unwrap_or_else(|| "nothing".to_owned());
    Some(format!(
        "layout differs (x y width height): light has {}, dark has {}",
        one(light),
        one(dark)
    ))
}

#[cfg(test)]
mod tests {

    use serde_json::json;

    use super::*;

    #[test]
    fn search_word_is_in_only_one_output() {
        let text = "@run id=a\n```console\n$ one\n...\n```\n";
        let chapter = crate::document::tests::chapter(text).expect("a chapter");
        let page = Page { path: "c.md".into(), chapter };
        let steps = vec![crate::record::StepRecord {
            lines: vec!["listening on 127.0.0.1 eagerly".into()],
            ..Default::default()
        }];
        let record = BlockRecord {
            fence: String::new(),
            id: "a".into(),
            node: "h1".into(),
            output: String::new(),
            rules: Vec::new(),
            steps,
        };
        let found = only_recorded("It is Listening.", &[(&page, record)]);
        assert_eq!(found.map(|(word, _)| word).as_deref(), Some("eagerly"));
    }

    #[test]
    fn external_requests_and_console_messages_are_reported() {
        let request = |url: &str| {
            let params = json!({"request": {"url": url}});
            json!({"method": "Network.requestWillBeSent", "params": params})
        };
        let thrown = json!({"exception": {"description": "TypeError: x"}, "text": "Uncaught"});
        let events = [
            request("file:///out/book.js"),
            request("data:font/woff2;base64,AA"),
            request("https://a.example/f.woff"),
            request("file:///etc/passwd"),
            json!({"method": "Runtime.exceptionThrown", "params": {"exceptionDetails": thrown}}),
            json!({"method": "Page.loadEventFired", "params": {}}),
        ];
        let looks = Looks { wide: vec!["<pre> reaches 500".into()], ..Looks::default() };
        let expected = [
            "wider than the screen: <pre> reaches 500",
            "the browser's console says: TypeError: x",
            "the page requests https://a.example/f.woff",
            "the page requests file:///etc/passwd",
        ];
        assert_eq!(faults(&looks, &events, "file:///out/"), expected);
    }

    #[test]
    fn layout_difference_in_dark_theme_is_reported() {
        let [one, two] = [["<p> a 0 0 9 9", "<p> b 0 9 9 9"], ["<p> a 0 0 9 9", "<p> b 0 8 9 9"]]
            .map(|places| places.map(str::to_owned));
        assert_eq!(moved(&one, &one), None);
        let difference = moved(&one, &two).expect("a difference");
        assert_eq!(
            difference,
            "layout differs (x y width height): light has <p> b 0 9 9 9, dark has <p> b 0 8 9 9"
        );
        assert!(moved(&one, &one[..1]).is_some_and(|text| text.ends_with("nothing")));
    }
}
