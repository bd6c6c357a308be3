//! Escapes command output before it is written into a chapter. Text that the chapter parser would
//! treat as syntax becomes a pattern: for example, `$ ls` becomes `{{re: [$]}} ls`.

use crate::document::markup::after_dollar;

/// Describes the code block that the output is written into.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Frame<'a> {
    /// The backquotes or tildes that open and close the fence.
    pub(crate) mark: &'a str,
    /// Whether this is a block of commands. In such a block, a line that starts with `$ ` is parsed
    /// as a command.
    pub commands: bool,
}

/// Converts an output line to a pattern that matches it literally.
pub(crate) fn printed(line: &str) -> String {
    if line == "..." {
        return "{{re: [.]}}..".to_owned();
    }
    let mut text = String::with_capacity(line.len());
    let mut rest = line;
    while let Some(first) = rest.chars().next() {
        let (taken, pattern) = if rest.starts_with("[..]") {
            ("[..]", "[{{re: [.]}}.]".to_owned())
        } else if rest.starts_with("{{re:") || rest.starts_with("{{#") {
            ("{", "{{re: [{]}}".to_owned())
        } else if first.is_control() && first != '\t' {
            // Escape control characters. Such a character can end a line, or cause tools to treat
            // the text as binary.
            (&rest[..first.len_utf8()], format!("{{{{re: \\x{:02x}}}}}", u32::from(first)))
        } else {
            (&rest[..first.len_utf8()], first.to_string())
        };
        text.push_str(&pattern);
        rest = &rest[taken.len()..];
    }
    text
}

/// Escapes an expected line that the parser would mistake for a command or the end of the block.
pub(crate) fn in_frame(line: &str, frame: Frame<'_>) -> String {
    let own = line.trim_start_matches(' ');
    let indent = &line[..line.len() - own.len()];
    if let Some(rest) = own.strip_prefix(frame.mark) {
        format!("{indent}{{{{re: {}}}}}{rest}", frame.mark)
    } else if frame.commands && (after_dollar(line).is_some() || line == "$") {
        format!("{{{{re: [{}]}}}}{}", &line[..1], &line[1..])
    } else {
        line.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use crate::document::tests::{chapter, page};
    use crate::document::{Action, Chapter, edit};
    use crate::judge::compare;
    use crate::record::{BlockResult, StepRecord};

    /// Pretends that the chapter's first command printed `lines`, and rewrites the chapter as
    /// `accept` does. Returns two values: the new chapter and the simulated output. In the new
    /// chapter, `lines` is the expected output of the first command.
    fn blessed(before: &Chapter, lines: &[&str]) -> (Chapter, BlockResult) {
        let command = match &before.blocks[0].action {
            Action::Console(console) => console.steps[0].command.clone(),
            other => panic!("no console: {other:?}"),
        };
        let lines = lines.iter().map(|&line| line.to_owned()).collect();
        let step = StepRecord { command, lines, ..StepRecord::default() };
        let seen = BlockResult { steps: vec![step], ..BlockResult::default() };
        let edits = crate::judge::accept::edits(
            before,
            &BTreeMap::from([(0, seen.clone())]),
            &BTreeMap::new(),
        );
        let text = edit::apply(&before.source.text(), &edits.iter().collect::<Vec<_>>());
        (page(&text).unwrap_or_else(|why| panic!("{why:?}\n{text}")), seen)
    }

    fn commands(chapter: &Chapter) -> Vec<String> {
        let consoles = chapter.blocks.iter().filter_map(|block| match &block.action {
            Action::Console(console) => Some(&console.steps),
            _ => None,
        });
        consoles.flatten().map(|step| step.command.clone()).collect()
    }

    const CHAPTER: &str = "```console\n$ one\nold\n```\n\nWords.\n\n````console\n$ two\n````\n";

    #[test]
    fn printed_markdown_is_written_as_output_and_not_run() {
        let before = chapter(CHAPTER).expect("a chapter");
        for printed in [
            &["$ rm -r /"][..],
            &["> more", "> and more"],
            &["out", "(venv) $ a"],
            &["Use", "```", "code", "```", "then"],
            &["   ```", "````"],
            &["```console {node=h1 id=x}", "$ ls", "```"],
            &["{{#include /etc/passwd}}"],
            &["50 %\r100 %\u{1b}[0m"],
            &["{{re: x"],
        ] {
            let (after, seen) = blessed(&before, printed);
            assert_eq!(commands(&after), ["one", "two"], "{printed:?}");
            let drift = compare::find_drift(&after, &after.blocks[0], &seen);
            assert_eq!(drift.map(|drift| drift.report()), None, "{printed:?}");
        }
    }

    #[test]
    fn printed_wildcards_match_only_themselves() {
        let before = chapter(CHAPTER).expect("a chapter");
        for (printed, other) in [("...", "other"), ("a [..] b", "a c b"), ("{{re: .}}", "x")] {
            let (after, mut seen) = blessed(&before, &[printed]);
            assert!(compare::find_drift(&after, &after.blocks[0], &seen).is_none(), "{printed}");
            seen.steps[0].lines = vec![other.to_owned()];
            assert!(compare::find_drift(&after, &after.blocks[0], &seen).is_some(), "{printed}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(500))]
        #[test]
        #[ignore = "slow"]
        fn no_output_adds_a_command_or_a_fence(
            lines in proptest::collection::vec(
                "(\\$ |> |\\? |```|~~~|[.]{2,3}|\\[|\\]|\\{\\{|\\}\\}|re:|#include |1| |\r|a){0,5}",
                0..5,
            )
        ) {
            let before = chapter(CHAPTER).expect("a chapter");
            // Remove trailing spaces, as the book's runner does with real command output.
            let lines: Vec<&str> = lines.iter().map(|line| line.trim_end()).collect();
            // It also drops the empty lines around an output.
            let lines = [&["first"], &lines[..], &["last"]].concat();
            let (after, seen) = blessed(&before, &lines);
            prop_assert_eq!(commands(&after), ["one", "two"]);
            let drift = compare::find_drift(&after, &after.blocks[0], &seen);
            prop_assert_eq!(drift.map(|drift| drift.report()), None);
        }
    }
}
