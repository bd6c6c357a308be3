//! Checks the tests that documents name beside their promises, as in `<!-- test: a, b -->`. A
//! renamed or deleted test would otherwise leave a promise that nothing checks.

use pulldown_cmark::{Event, Parser};

use super::finding::Finding;

/// Checks the comments of one document. `tests` has all tests, each with its modules.
pub(super) fn check(path: &str, text: &str, tests: &[String]) -> Vec<Finding> {
    let mut found = Vec::new();
    for (event, place) in Parser::new(text).into_offset_iter() {
        let (html, begins_line) = match event {
            Event::InlineHtml(html) => (html, false),
            Event::Html(html) => (html, true),
            _ => continue,
        };
        let Some(names) = named_tests(&html) else { continue };
        let line = text[..place.start].matches('\n').count() + 1;

        // Markdown ends a paragraph before such a line, and takes the rest of the line as HTML.
        if begins_line {
            let message = "a test's comment must not begin a line; put it behind its sentence";
            found.push(Finding::new(path, line, message));
            continue;
        }
        for name in names.split(',').map(str::trim) {
            if !tests.iter().any(|test| test.rsplit("::").next() == Some(name)) {
                let message = format!(
                    "no test is named `{name}`; name the test that checks this promise, or weaken \
                     the sentence"
                );
                found.push(Finding::new(path, line, message));
            }
        }
    }
    found
}

/// The list of names in a comment. `None` for any other HTML.
fn named_tests(html: &str) -> Option<&str> {
    let comment = html.trim_start().strip_prefix("<!--")?.trim_start();
    // Also take the plural, so that this slip does not switch the check off.
    let names = comment.strip_prefix("test:").or_else(|| comment.strip_prefix("tests:"))?;
    Some(names.split_once("-->").map_or(names, |(names, _)| names))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The line of each finding, and its message without the advice.
    fn found(text: &str) -> Vec<String> {
        let tests = ["tests::life::host_joins", "tests::undo::file_stays"].map(String::from);
        let mut problems = Vec::new();
        for finding in check("a.md", text, &tests) {
            let (problem, _advice) = finding.message.split_once(';').unwrap();
            problems.push(format!("{}: {problem}", finding.line));
        }
        problems
    }

    #[test]
    fn existing_tests_pass() {
        assert!(found("It stays. <!-- test: file_stays, host_joins --> More.").is_empty());
    }

    #[test]
    fn missing_test_is_reported_wherever_its_promise_stands() {
        for (text, line) in [
            ("One.\n\nTwo\nlines. <!-- test: gone -->", 4),
            ("It stays. <!-- test: file_stays, gone -->", 1),
            ("It stays. <!--tests: gone-->", 1),
            ("- One.\n- Two. <!-- test: gone -->", 2),
            ("> [!WARNING]\n> It stays. <!-- test: gone -->", 2),
            ("| a | b |\n|---|---|\n| c | d <!-- test: gone --> |", 3),
        ] {
            assert_eq!(found(text), [format!("{line}: no test is named `gone`")], "{text}");
        }
    }

    #[test]
    fn part_of_a_name_is_no_test() {
        for name in ["joins", "host", "life", ""] {
            let text = format!("It stays. <!-- test: {name} -->");
            assert_eq!(found(&text), [format!("1: no test is named `{name}`")]);
        }
    }

    #[test]
    fn comment_that_begins_a_line_is_reported() {
        for text in [
            "It stays.\n<!-- test: file_stays --> More.",
            "- It stays.\n  <!-- test: file_stays -->",
            "> It stays.\n> <!-- test: file_stays -->",
        ] {
            assert_eq!(found(text), ["2: a test's comment must not begin a line"], "{text}");
        }
    }

    #[test]
    fn code_and_other_comments_are_ignored() {
        for text in [
            "Write `<!-- test: NAME -->`.",
            "```markdown\nIt stays. <!-- test: gone -->\n```",
            "<!-- quorate: nodes = 1 -->\nA label. <!-- plain -->",
        ] {
            assert!(found(text).is_empty(), "{text}");
        }
    }
}
