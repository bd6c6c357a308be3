//! Tells readers what a check has shown: in one line for a chapter or a page, and in a label for
//! each of its blocks.

use std::collections::BTreeMap;

use super::escape;
use crate::document::directives::comments;
use crate::document::markup::Part;
use crate::document::{Chapter, Edit};
use crate::record::check::{CheckGrade, CheckRecord, CheckedBlock};
use crate::record::software;
use lab::ui::counted;

/// A page keeps its own look and gets no style sheet, so each element has its style.
const SMALL: &str = "font-size: 0.85em; opacity: 0.8";
const LABEL: &str = "font-size: 0.8em; font-family: var(--mono-font); margin-block: 1em -0.8em";
const WARNING: &str = "color: light-dark(#9a4a00, #f2b35c)";

/// The marks of a chapter's blocks that have passed, with their meanings.
const MARKS: [(CheckGrade, &str, &str); 2] = [
    (CheckGrade::Compared, "✓", "the check compared the output"),
    (CheckGrade::Ran, "○", "the check tested only the exit code"),
];

/// The sentences that say when a chapter was checked, on what, and how much of it.
pub(crate) fn summary(chapter: &Chapter, record: &CheckRecord) -> String {
    let machines = counted(chapter.header.nodes.into(), "machine");
    let has_run = record.blocks.iter().any(|block| block.result != CheckGrade::NotRun);
    let mut text = match &record.circumstances {
        _ if !has_run => "Not checked".to_owned(),
        Some(known) if record.has_passed => {
            format!("Checked on {} on {machines} with {}", known.date, known.software)
        }
        Some(known) => format!("Did not pass its check on {}", known.date),
        None => {
            let software = software::listed(&software::of_image(&chapter.header, &|_| None));
            format!("Recorded on {machines} with {software}")
        }
    };
    if let Some(known) = record.circumstances.as_ref().filter(|_| has_run)
        && let Some(commit) = &known.commit
    {
        text.push_str(&format!(", at commit {}", String::from_iter(commit.chars().take(8))));
        if known.local_changes {
            text.push_str(" with local changes");
        }
    }
    text.push('.');

    let mut counts = Vec::new();
    for (result, words) in [
        (CheckGrade::Compared, "ran with the expected output"),
        (CheckGrade::Ran, "only ran"),
        (CheckGrade::Failed, "failed"),
        (CheckGrade::NotRun, "did not run"),
    ] {
        counts.extend(Some((record.count(result), words)).filter(|(count, _)| *count > 0));
    }
    let total: usize = counts.iter().map(|(count, _)| count).sum();
    match counts[..] {
        [] => {}
        [(1, words)] => text.push_str(&format!(" The block {words}.")),
        _ => {
            let parts =
                Vec::from_iter(counts.iter().map(|(count, words)| format!("{count} {words}")));
            text.push_str(&format!(" Of {total} blocks, {}.", parts.join(", ")));
        }
    }

    let is_hidden_test = |block: &&CheckedBlock| {
        let is_own = *block.file == *chapter.source.at(0).file;
        is_own && block.shown_at.is_none() && block.result == CheckGrade::Compared
    };
    let tests = record.blocks.iter().filter(is_hidden_test).count();
    if tests > 0 {
        text.push_str(&format!(" {} passed too.", counted(tests, "hidden test")));
    }
    text
}

/// One short line of HTML that opens to show the [`summary`].
pub(super) fn summary_html(chapter: &Chapter, record: &CheckRecord) -> String {
    let mut text = summary(chapter, record);
    if chapter.is_recorded {
        for (result, mark, meaning) in MARKS {
            if record.blocks.iter().any(|block| block.result == result && has_mark(block)) {
                text.push_str(&format!(" {mark} means that {meaning}."));
            }
        }
    }
    let has_run = record.blocks.iter().any(|block| block.result != CheckGrade::NotRun);
    let line = match &record.circumstances {
        _ if !has_run => "Not checked".to_owned(),
        Some(known) if record.has_passed => format!("Checked on {}", known.date),
        Some(_) => "Did not pass its check".to_owned(),
        None => "Recorded on real hosts".to_owned(),
    };
    format!(
        "<details class=\"checked\" style=\"{SMALL}\"><summary>{}</summary>{}</details>",
        escape(&line),
        escape(&text)
    )
}

/// Whether readers see the block with one of the [`MARKS`], if it has passed.
fn has_mark(block: &CheckedBlock) -> bool {
    block.shown_at.is_some() && !block.is_file
}

/// The end of the heading above a chapter's commands. Only a problem is spelt out.
pub(super) fn mark_html(block: &CheckedBlock) -> String {
    match MARKS.iter().find(|(result, ..)| *result == block.result) {
        Some((_, mark, meaning)) => format!(
            " <span class=\"mark\" role=\"img\" title=\"{meaning}\" aria-label=\"{meaning}\">\
             {mark}</span>"
        ),
        None => format!(" · {}", escape(&result(block))),
    }
}

/// What the check has shown about a block, without its nodes.
fn result(block: &CheckedBlock) -> String {
    let words = match block.result {
        CheckGrade::Compared if block.is_output_hidden => "output compared with a hidden copy",
        CheckGrade::Compared => "output compared",
        CheckGrade::Ran if block.is_file => "saved",
        CheckGrade::Ran => "only ran",
        CheckGrade::Failed => "failed",
        CheckGrade::NotRun => "not run",
    };
    match block.reason.as_ref().filter(|why| block.is_reason_public && !why.is_empty()) {
        Some(reason) => format!("{words}: {reason}"),
        None => words.to_owned(),
    }
}

/// The label of each piece of code that readers see, by the index of the line that it goes before.
pub(crate) fn labels(chapter: &Chapter, record: &CheckRecord) -> BTreeMap<usize, Label> {
    let lines = &chapter.source.lines;
    let mut labels: BTreeMap<usize, Label> = BTreeMap::new();
    for block in &record.blocks {
        let Some(line) = block.shown_at else { continue };
        let has_passed = block.result >= CheckGrade::Ran;

        // Single lines of a block may not run, and a label cannot stand among them.
        let mut around = chapter.blocks.iter().filter(|it| it.span.0 < line && line < it.span.1);
        if let Some(start) = around.find_map(|it| it.shown_at).filter(|start| *start != line) {
            let text = format!(" · `{}` not run", block.command);
            labels.entry(start).and_modify(|label| label.text.push_str(&text));
            continue;
        }
        let is_indented =
            lines[line].starts_with(['\t', ' ']) && Part::fence(lines, line).is_none();
        let continues = line > 0 && lines[line - 1].starts_with(['\t', ' ']) && {
            let above = lines[line - 1].trim();
            !above.is_empty() && !above.ends_with("-->")
        };
        if is_indented && continues && !has_passed {
            continue;
        }

        let text = match block.nodes.is_empty() {
            true => result(block),
            false => format!("{} · {}", block.nodes.join(", "), result(block)),
        };
        labels.entry(line).or_insert(Label { text, has_passed });
    }
    labels
}

/// The words above a block, such as "web · output compared".
pub(crate) struct Label {
    pub(crate) text: String,
    has_passed: bool,
}

impl Label {
    /// Puts the label before the code that starts at this line.
    pub(super) fn before(&self, chapter: &Chapter, line: usize) -> Edit {
        let colour = if self.has_passed { "opacity: 0.8" } else { WARNING };
        // After a comment, Markdown ends the HTML with its line. After a `div` alone, it would need
        // an empty line, which changes the look of a list.
        let html = format!(
            "<!-- checked --><div class=\"checked\" style=\"{LABEL}; {colour}\">{}</div>",
            escape(&self.text)
        );
        comments::line_before(&chapter.source, line, &html, false)
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::record::check::Circumstances;
    use crate::render::chapter::Sources;
    use crate::render::page::PageEdits;

    /// A page in which `|` is a line break, with the record of a check that it has passed.
    fn checked(text: &str) -> (Chapter, CheckRecord) {
        let text =
            format!("<!-- quorate: nodes = ['web', 'db'] -->\n{}\n", text.replace('|', "\n"));
        let read = |path: &str| match path {
            "steps.md" => Ok("```sh\na\n```\n```sh\nb\n```\n".to_owned()),
            "words.md" => Ok("Only words.\n".to_owned()),
            _ => Err(std::io::ErrorKind::NotFound.into()),
        };
        let page = crate::document::directives::read("p.md", &text, &read).unwrap();
        let circumstances = Circumstances {
            date: "2027-01-04".to_owned(),
            commit: Some("0123456789abcdef".to_owned()),
            software: "Debian 13".to_owned(),
            ..Circumstances::default()
        };
        let record = CheckRecord::passed(&page, Some(circumstances));
        (page, record)
    }

    fn built(page: &Chapter, checked: Option<CheckRecord>, given: &str) -> String {
        let (record, files) = Default::default();
        let sources = Sources { checked, ..Sources::of(&record, &files) };
        PageEdits::of(page, &sources).put_into(given)
    }

    #[test]
    fn page_shows_only_a_picture_that_a_check_has_drawn() {
        let (page, mut record) = checked("<!-- quorate: picture 'Both'|web -> db|-->");
        record.pictures.insert(1, vec!["node web running".into(), "node db off".into()]);
        let text = page.source.text();
        assert!(built(&page, Some(record), &text).contains("node off\" data-node=\"db\""));
        assert!(built(&page, None, &text).contains("not drawn yet"));
    }

    #[test]
    fn label_says_where_a_block_ran_and_what_was_compared() {
        for (text, expected) in [
            ("```sh|a|```", "web · only ran"),
            ("<!-- quorate: run node=all -->|```console|$ a|b|```", "web, db · output compared"),
            ("```console|root@db:~# a|root@web:~# b|c|```", "db, web · output compared"),
            ("```sh|a|```|<!-- quorate: expect [] -->", "web · only ran"),
            ("```console|$ a|...|```", "web · only ran"),
            ("```sh|a|```|<!-- quorate: expect|b|-->", "web · output compared with a hidden copy"),
            ("<!-- quorate: skip 'slow' -->|```console|$ a|b|```", "not run: slow"),
            ("<!-- quorate: file to=/a node=db -->|```|a|```", "db · saved"),
            ("```sql|select 1;|```", "not run"),
            ("```console|# apt update|$ a|```", "web · only ran · `apt update` not run"),
            ("<!-- quorate: setup|a|-->", ""),
        ] {
            let (page, record) = checked(text);
            let labels = labels(&page, &record).into_values().map(|label| label.text);
            assert_eq!(Vec::from_iter(labels).join("|"), expected, "{text}");
        }
    }

    #[test]
    fn summary_counts_included_steps_as_not_run() {
        for (include, expected) in [
            ("{{#include steps.md}}", "Of 3 blocks, 1 only ran, 2 did not run."),
            ("--8<-- \"steps.md\"", "Of 3 blocks, 1 only ran, 2 did not run."),
            ("{% include-markdown './steps.md' %}", "Of 3 blocks, 1 only ran, 2 did not run."),
            ("```{include} steps.md|```", "Of 3 blocks, 1 only ran, 2 did not run."),
            ("{{% include \"elsewhere\" %}}", "Of 2 blocks, 1 only ran, 1 did not run."),
            ("```|{{#include setup.sh}}|```", "Of 2 blocks, 1 only ran, 1 did not run."),
            ("{{#include words.md}}", "The block only ran."),
            ("```yaml|{{#include a.yaml}}|```", "The block only ran."),
            ("import Tabs from '@theme/Tabs';", "The block only ran."),
        ] {
            let (page, record) = checked(&format!("```sh|a|```||{include}"));
            let start = "Checked on 2027-01-04 on 2 machines with Debian 13, at commit 01234567.";
            assert_eq!(summary(&page, &record), format!("{start} {expected}"));
        }
    }

    #[test]
    fn label_stays_with_its_block_beside_an_included_copy() {
        let block = "```sh\na\n```";
        for (text, included, place) in [
            ("{{#include steps.md}}||```sh|a|```||End", 0, 1),
            ("```sh|a|```||{{#include steps.md}}", 1, 0),
        ] {
            let (page, record) = checked(text);
            let given = page.source.text().replace("{{#include steps.md}}", block);
            let labelled = built(&page, Some(record), &given);
            let above = Vec::from_iter(labelled.split(block).map(|text| text.contains("only ran")));
            assert!(above[place] && !above[included], "{labelled}");
        }
    }

    #[test]
    fn labels_keep_lists_quotations_and_included_text() {
        let html = |text: &str| {
            let mut html = String::new();
            pulldown_cmark::html::push_html(&mut html, pulldown_cmark::Parser::new(text));
            let added = regex::Regex::new(r"<!--.*?-->|<div class=.checked.*?</div>|\s").unwrap();
            (html.matches("only ran").count(), added.replace_all(&html, "").into_owned())
        };
        for text in [
            "1. Run:|   ```sh|   a|   ```|2. Done",
            "1. Run:||   ```sh|   a|   ```||2. Done",
            "- ```sh|  a|  ```|- Done",
            "> Run:|> ```sh|> a|> ```",
            "Run:||<!-- quorate: run -->||    a",
            "{{#include words.md}}||```sh|a|```",
        ] {
            let (page, record) = checked(text);
            let given = page.source.text().replace("{{#include words.md}}", "Only\n\nwords.");
            let labelled = built(&page, Some(record), &given);
            assert_eq!(html(&labelled), (1, html(&given).1), "{labelled}");
        }
    }
}
