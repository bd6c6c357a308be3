//! Checks that a built page of the book shows its chapter's code blocks in order. The output in
//! each block that is drawn must be exactly the output that was recorded.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use regex::Regex;

use crate::document::{Action, Block, Chapter, Made, Role, Shown};
use crate::record::help::{self, Command};
use crate::record::{ChapterRecord, FileRecord, Files, StepRecord};
use crate::render::chapter::typed_commands;

/// In a chapter's expected output, this wildcard stands for text that varies. The built page must
/// show the real output instead of the wildcard.
const WILDCARD: &str = "[..]";

/// The visible content of one code block. [`differing`] uses this type both for the expected
/// content and for the content that is on the page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Text {
    /// The block's HTML `id`. Only visible blocks that run commands have an `id`.
    id: Option<String>,
    /// The heading above the block. The heading on the page may be longer than the expected
    /// heading, but must contain it.
    place: String,
    /// The text that the block displays.
    text: String,
}

/// Compares a page with its chapter's recorded output and files, and returns the differences.
pub(crate) fn differing(
    chapter: &Chapter,
    record: &ChapterRecord,
    files: &Files,
    html: &str,
) -> Vec<String> {
    if !chapter.is_recorded {
        return Vec::new();
    }

    let blocks = || chapter.own_blocks().filter(|block| chapter.redraws(block));
    let steps = |block: &Block| -> &[StepRecord] {
        record.of_block(block).map(|one| one.steps.as_slice()).unwrap_or_default()
    };
    let wanted: Vec<(&Block, Text)> = blocks()
        .flat_map(|block| {
            let text = wanted(block, steps(block), files);
            text.into_iter().chain(folded(block, files)).map(move |text| (block, text))
        })
        .collect();
    let there = texts(html);
    let mut found = Vec::new();
    if there.len() != wanted.len() {
        let (there, wanted) = (there.len(), wanted.len());
        found.push(format!("the page has {there} blocks, but its chapter has {wanted}"));
    }
    for ((block, wanted), there) in wanted.iter().zip(&there) {
        if let Some(what) = unlike(wanted, there) {
            found.push(format!("block {} ({}) {what}", block.label(), block.at));
        }
        // The wildcard `[..]` must not appear on a page, unless the program really printed these
        // characters.
        let printed = wanted.text.contains(WILDCARD);
        if matches!(block.action, Action::Console(_)) && there.text.contains(WILDCARD) && !printed {
            found.push(format!("block {} ({}) shows {WILDCARD}", block.label(), block.at));
        }
    }
    let drawn = blocks().filter(|block| !block.hide && !drawn(block, steps(block), html));
    found.extend(drawn.map(|block| {
        format!("block {} ({}) does not show its whole record", block.label(), block.at)
    }));
    found
}

/// Describes how a text differs from the expected text.
fn unlike(wanted: &Text, there: &Text) -> Option<String> {
    if wanted.id != there.id {
        let id = there.id.as_deref().unwrap_or("a block without a name");
        return Some(format!("is not at its expected position on the page; found {id} there"));
    }
    if !there.place.contains(&wanted.place) {
        return Some(format!("has the heading `{}`, expected `{}`", there.place, wanted.place));
    }
    if wanted.text == there.text {
        return None;
    }
    let (wanted, there): (Vec<&str>, Vec<&str>) =
        (wanted.text.split('\n').collect(), there.text.split('\n').collect());
    let same = wanted.iter().zip(&there).take_while(|(one, other)| one == other).count();
    let line = |lines: &[&str]| lines.get(same).map_or("nothing".into(), |one| format!("`{one}`"));
    let (has, should) = (line(&there), line(&wanted));
    Some(format!("differs from its record in line {}: found {has}, expected {should}", same + 1))
}

/// The text that a page must show for a block. `None` for pictures and tables.
fn wanted(block: &Block, steps: &[StepRecord], files: &Files) -> Option<Text> {
    let id = block.key.clone().filter(|_| !block.hide);
    let text = match &block.action {
        Action::Console(console) if block.hide => {
            let commands = typed_commands(console).filter_map(command);
            commands.collect::<Vec<_>>().join("\n")
        }
        Action::File(shown) if block.hide => {
            format!("copy {} to {}", shown.path, shown.to.as_deref().unwrap_or_default())
        }
        _ if block.hide => String::new(),
        Action::Console(console) => {
            let count = console.steps.iter().filter(|step| step.role != Role::Output).count();
            let all =
                |step: &StepRecord| command(&step.command).into_iter().chain(step.lines.clone());
            steps.iter().take(count).flat_map(all).collect::<Vec<_>>().join("\n")
        }
        Action::File(shown) => {
            let (place, text) = part(shown, files.get(&shown.path)?);
            return Some(Text { id: None, place, text });
        }
        Action::NotRun(_)
        | Action::Event { .. }
        | Action::Figure(_)
        | Action::Topology { .. }
        | Action::Timeline { .. }
        | Action::Recording(_)
        | Action::Replay { .. }
        | Action::Made { .. }
        | Action::Provenance => return None,
    };
    let id = id.filter(|_| matches!(block.action, Action::Console(_)));
    Some(Text { id, place: String::new(), text })
}

/// If a block shows only an excerpt of a file, the page also shows the whole file, in a collapsed
/// section below the excerpt. Returns the expected text of that section.
fn folded(block: &Block, files: &Files) -> Option<Text> {
    let Action::File(shown) = &block.action else { return None };
    let file = files.get(&shown.path).filter(|_| !block.hide)?;
    let (_, text) = part(shown, file);
    let whole = file.lines.join("\n");
    (text != whole).then(|| Text { id: None, place: shown.path.clone(), text: whole })
}

/// Formats a command as it appears on a page. Returns `None` if the command is empty. The command
/// is empty in a `stop` block, which just ends a background process.
fn command(command: &str) -> Option<String> {
    (!command.is_empty()).then(|| format!("$ {}", command.replace('\n', "\n> ")))
}

/// Returns the expected heading and text of a file listing. The listing shows either the whole file
/// or an excerpt.
fn part(shown: &Shown, file: &FileRecord) -> (String, String) {
    let total = file.lines.len();
    let Some((first, last)) = shown.lines else {
        return (shown.path.clone(), file.lines.join("\n"));
    };
    let lines = file.lines.iter().take(last).skip(first - 1).map(String::as_str);
    let place = format!("{}, lines {first} to {last} of {total}", shown.path);
    (place, lines.collect::<Vec<_>>().join("\n"))
}

/// Whether the picture or table for `block` on the page matches the block's recorded output. Always
/// true if the block is neither a picture nor a table.
fn drawn(block: &Block, steps: &[StepRecord], html: &str) -> bool {
    let lines = steps.first().map(|step| step.lines.as_slice()).unwrap_or_default();
    let inside = |end: &str| {
        let from = html.find(&format!("id=\"{}\"", block.anchor()))?;
        html[from..].split(end).next()
    };
    let marks = |name: &str, begin: &str| {
        let words = lines.iter().filter_map(|line| line.strip_prefix(begin)?.split(' ').next());
        let wanted: Vec<String> = words.map(|word| format!("{name}=\"{word}\"")).collect();
        inside("</figure>").is_some_and(|figure| {
            figure.matches(&format!("{name}=\"")).count() == wanted.len()
                && wanted.iter().all(|one| figure.contains(one))
        })
    };
    match &block.action {
        Action::Topology { .. } | Action::Figure(_) => marks("data-node", "node "),
        Action::Timeline { .. } => marks("data-lane", "lane "),
        Action::Made { made: Made::Fields(_), .. } => inside("</table>").is_some_and(|table| {
            let row = |row: &str| {
                let cells = row.split("</tr>").next().unwrap_or_default();
                plain(&cells.replace("</td><td>", "\t"))
            };
            // The first row is the header.
            let rows = table.split("<tr>").skip(2).map(row);
            rows.eq(lines.iter().map(|line| line.replace('`', "")))
        }),
        Action::Made { made: Made::Graph(_), .. } => {
            let picture = STANDARD.encode(lines.join("\n"));
            inside("</figure>").is_some_and(|figure| figure.contains(&picture))
        }
        Action::Made { made: Made::Commands, .. } => {
            help::read(lines).iter().all(|command| shows_help(html, command))
        }
        _ => true,
    }
}

/// Whether the page shows exactly this help below the heading of its command.
fn shows_help(html: &str, command: &Command<'_>) -> bool {
    // The heading is still Markdown if mdBook has not run.
    let headings = [format!("id=\"{}\"", command.anchor()), format!("# `{}`\n", command.name)];
    let below = headings.iter().find_map(|heading| html.split_once(heading.as_str()));
    let code = below.and_then(|(_, rest)| rest.split_once("<pre")?.1.split_once("</code>"));
    // A browser has added buttons before the code.
    let code = code.and_then(|(code, _)| code.split_once("<code")?.1.split_once('>'));
    code.is_some_and(|(_, text)| plain(text) == command.help.join("\n"))
}

/// The texts of all blocks on a page, as a reader sees them.
fn texts(html: &str) -> Vec<Text> {
    static BLOCK: LazyLock<Regex> = LazyLock::new(|| {
        let place = r#"(?s)<div class="where"(?: id="([^"]*)")?>(.*?)</div>"#;
        Regex::new(&format!("{place}.*?<code[^>]*>(.*?)</code>")).expect("a valid pattern")
    });
    let text = |one: regex::Captures<'_>| Text {
        id: one.get(1).map(|id| id.as_str().to_owned()),
        place: plain(&one[2]),
        text: plain(&one[3]),
    };
    BLOCK.captures_iter(html).map(text).collect()
}

/// HTML without its tags.
fn plain(html: &str) -> String {
    static TAG: LazyLock<Regex> = LazyLock::new(|| Regex::new("<[^>]*>").expect("a valid pattern"));
    let text = TAG.replace_all(html, "");
    let text = text.replace("&lt;", "<").replace("&gt;", ">").replace("&quot;", "\"");
    let text = text.replace("&#39;", "'").replace("&#x27;", "'").replace("&nbsp;", "\u{a0}");
    text.replace("&#10;", "\n").replace("&amp;", "&")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::judge::accept::renew;
    use crate::project::{Project, documents, inputs, records};
    use crate::record::{BlockResult, Line};
    use crate::render::chapter::Sources;
    use crate::render::page;

    /// A chapter, its recorded output, the files that it shows, and the page rendered from all
    /// three.
    type Built = (Chapter, ChapterRecord, Files, String);

    /// Renders every page of the book, but does not run mdBook on the result. The tests look only
    /// at the code blocks. The blocks are already HTML, so mdBook would not change them.
    fn built() -> Vec<Built> {
        let project = Project::own().unwrap();
        let one = |page: crate::project::Page| {
            let record = records::read(&project, &page.chapter.name).expect("a record or none");
            let files = inputs::files(&project, &page.chapter);
            let sources = Sources::of(&record, &files);
            let html = page::tests::built(&page.chapter, &sources);
            (page.chapter, record, files, html)
        };
        documents::all(&project).expect("the book is read").into_iter().map(one).collect()
    }

    /// Calls [`differing`] with `html` instead of the chapter's real page, and returns the
    /// differences.
    fn reported((chapter, record, files, _): &Built, html: &str) -> Vec<String> {
        differing(chapter, record, files, html)
    }

    #[test]
    #[ignore = "slow"]
    fn additional_line_on_a_page_is_reported() {
        let mut blocks = 0;
        for page in built() {
            let html = &page.3;
            assert_eq!(reported(&page, html), Vec::<String>::new(), "{}", page.0.name);
            // The help of all commands is one block, which has a test of its own.
            let before_help = html.split("<table class=\"commands\"").next().unwrap_or(html);
            for (at, _) in before_help.match_indices("</code></pre>\n") {
                let more = format!("{}\nmore{}", &html[..at], &html[at..]);
                let found = reported(&page, &more);
                assert!(
                    found.len() == 1 && found[0].contains("found `more`, expected nothing"),
                    "{found:?}"
                );
                blocks += 1;
            }
        }
        assert!(blocks >= 250, "{blocks} blocks");
    }

    #[test]
    fn missing_moved_and_unrecorded_blocks_are_reported() {
        let all = built();
        let has = |page: &&Built| page.3.matches("class=\"where\" id=").count() > 2;
        let page = all.iter().find(has).expect("a page with blocks");
        let (_, _, _, html) = page;
        let starts: Vec<usize> =
            html.match_indices("<div class=\"where\" id=").map(|(at, _)| at).collect();
        let gone = format!("{}{}", &html[..starts[0]], &html[starts[1]..]);
        assert!(reported(page, &gone)[0].contains(" blocks, but its chapter has "));
        let [a, b, c] = [starts[0], starts[1], starts[2]];
        let turned = [&html[..a], &html[b..c], &html[a..b], &html[c..]].concat();
        assert!(reported(page, &turned)[0].contains("is not at its expected position"));
        let open = html[a..].find("$ ").expect("a command") + a;
        let pattern = format!("{}[..]{}", &html[..open], &html[open..]);
        assert!(reported(page, &pattern).iter().any(|one| one.ends_with("shows [..]")));
    }

    #[test]
    fn a_page_may_show_wildcards_that_a_program_printed() {
        let text = "@run id=a\n```console\n$ ls\n[{{re: [.]}}.]\n```\n";
        let chapter = crate::document::tests::chapter(text).expect("a chapter");
        let (command, lines) = ("ls".to_owned(), vec![WILDCARD.to_owned()]);
        let real = vec![vec![Line::of(chapter.rules.pieces(WILDCARD, &mut Default::default()))]];
        let step = StepRecord { command, lines, ..StepRecord::default() };
        let seen = BlockResult { steps: vec![step], real, ..BlockResult::default() };
        let (seen, files) = (BTreeMap::from([(0, seen)]), BTreeMap::new());
        let record = renew::record(&chapter, &seen, &ChapterRecord::default(), &files);
        let sources = Sources::of(&record, &files);
        let html = page::tests::built(&chapter, &sources);
        assert!(html.contains(WILDCARD), "{html}");
        assert_eq!(differing(&chapter, &record, &files, &html), Vec::<String>::new());
    }

    #[test]
    fn changed_or_missing_help_is_reported() {
        let text = "@commands id=a\n";
        let block = &crate::document::tests::chapter(text).expect("a chapter").blocks[0];
        let steps = [StepRecord { lines: help::tests::recorded(), ..StepRecord::default() }];
        let html = crate::render::tables::page("a", &steps[0].lines);
        assert!(drawn(block, &steps, &html));
        for part in ["&lt;URL&gt;", "## `quorate new`"] {
            assert!(!drawn(block, &steps, &html.replace(part, "")), "{part}");
        }
    }

    #[test]
    fn part_of_a_file_is_shown_with_its_line_numbers() {
        let file = FileRecord::of("one\ntwo\nthree\nfour\n");
        let shown = Shown { path: "x.yaml".into(), lines: Some((2, 3)), ..Shown::default() };
        let (place, text) = part(&shown, &file);
        assert_eq!((place.as_str(), text.as_str()), ("x.yaml, lines 2 to 3 of 4", "two\nthree"));
    }
}
