//! Reads the results of tests from their output, and formats the table of results.

use std::collections::BTreeSet;
use std::time::Duration;

/// How many tests passed and how many failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    /// Tests that passed.
    pub(super) passed: usize,
    /// Tests that failed.
    pub(super) failed: usize,
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Counts) {
        self.passed += other.passed;
        self.failed += other.failed;
    }
}

/// Parses a summary line in one of three formats:
///
/// - libtest: `test result: ok. 3 passed; 0 failed; …`
/// - The toolkit: `3 passed, 0 failed`
/// - Examples and book chapters: `1 of 9 blocks drifted, 8 matched, …`
pub(super) fn counts_of_line(line: &str) -> Option<Counts> {
    let line = line.trim();
    if let Some(rest) = line.strip_prefix("test result: ") {
        let parts: Vec<&str> = rest.split_once(". ")?.1.split("; ").collect();
        return Some(Counts {
            passed: number(&parts, "passed")?,
            failed: number(&parts, "failed")?,
        });
    }
    let parts: Vec<&str> = line.split(", ").collect();
    if let (Some(passed), Some(failed), 2) =
        (number(&parts, "passed"), number(&parts, "failed"), parts.len())
    {
        return Some(Counts { passed, failed });
    }
    let failed = parts[0].strip_suffix(" blocks drifted")?.split_once(" of ")?.0.parse().ok()?;
    Some(Counts { passed: number(&parts, "matched")?, failed })
}

/// Returns the number before a word, as in `3 passed`.
fn number(parts: &[&str], word: &str) -> Option<usize> {
    parts.iter().find_map(|part| {
        let (number, label) = part.split_once(' ')?;
        (label == word).then(|| number.parse().ok()).flatten()
    })
}

/// Parses libtest's result line for one test. Returns the test's name and whether it passed.
pub(super) fn test_of_line(line: &str) -> Option<(&str, bool)> {
    let (name, result) = line.trim().strip_prefix("test ")?.split_once(" ... ")?;
    match result {
        "ok" => Some((name, true)),
        "FAILED" => Some((name, false)),
        _ => None,
    }
}

/// Tracks which tests of a running libtest program have finished.
#[derive(Default)]
pub(super) struct Progress {
    /// The number in the program's `running N tests` line. Reset to `None` when the program prints
    /// its summary.
    announced: Option<usize>,
    finished: Counts,
    ignored: usize,
    /// The tests that are known to be running. The set may be incomplete: libtest prints the name
    /// of a running test only if the test is slow, or if tests run one at a time.
    unfinished: BTreeSet<String>,
}

impl Progress {
    /// Reads the next line of the program's output.
    pub(super) fn line(&mut self, line: &str) {
        if let Some((count, _)) = line.strip_prefix("running ").and_then(|it| it.split_once(' ')) {
            // Use only the first `running N tests` line. A test can start another test program,
            // which prints such a line too.
            self.announced = self.announced.or(count.parse().ok());
        } else if line.starts_with("test result: ") {
            *self = Progress::default();
        } else if let Some((name, passed)) = test_of_line(line) {
            self.finished += Counts { passed: usize::from(passed), failed: usize::from(!passed) };
            self.unfinished.remove(name);
        } else if let Some(rest) = line.strip_prefix("test ") {
            let slow = rest.split_once(" has been running for over ").map(|(name, _)| name);
            self.unfinished.extend(slow.or(rest.strip_suffix(" ... ")).map(Into::into));
            self.ignored += usize::from(rest.contains(" ... ignored"));
        }
    }

    /// Generates the result lines for a test program that was killed. Every test without a result
    /// is reported as failed.
    pub(super) fn missing_lines(&self) -> Vec<String> {
        let Some(announced) = self.announced else { return Vec::new() };
        let passed = self.finished.passed;
        let failed = announced.saturating_sub(passed + self.ignored);
        let summary = format!("test result: FAILED. {passed} passed; {failed} failed");
        let results = self.unfinished.iter().map(|name| format!("test {name} ... FAILED"));
        results.chain([summary]).collect()
    }
}

/// Returns the names of the functions inside `proptest! { … }` in a Rust file.
pub(super) fn properties_of(text: &str) -> Vec<String> {
    let mut names = Vec::new();
    let mut end = None;
    for line in text.lines() {
        let indent = &line[..line.len() - line.trim_start().len()];
        match &end {
            None if line.trim_start().starts_with("proptest! {") => {
                end = Some(format!("{indent}}}"))
            }
            Some(closing) if line == closing => end = None,
            Some(_) => {
                let name =
                    line.trim_start().strip_prefix("fn ").and_then(|rest| rest.split('(').next());
                names.extend(name.map(Into::into));
            }
            None => {}
        }
    }
    names
}

/// A row in the table of results that `cargo xtask test` prints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Row {
    /// The kind of tests.
    pub(super) kind: String,
    /// The results.
    pub(super) counts: Counts,
    /// How long the tests took.
    pub(super) took: Duration,
    /// A remark, for example why the tests did not run.
    pub(super) note: String,
}

/// Adds up all rows.
pub(super) fn total(rows: &[Row]) -> Counts {
    let mut sum = Counts::default();
    for row in rows {
        sum += row.counts;
    }
    sum
}

/// Formats the table of results. The last line gives the total numbers of passed and failed tests.
pub(super) fn table(rows: &[Row]) -> String {
    let width = rows.iter().map(|row| row.kind.len()).max().unwrap_or(0).max("kind".len());
    let mut text = format!("{:width$}  passed  failed  seconds\n", "kind");
    for Row { kind, counts, took, note } in rows {
        let (passed, failed, seconds) = (counts.passed, counts.failed, took.as_secs_f64());
        let line = format!("{kind:width$}  {passed:6}  {failed:6}  {seconds:7.1}  {note}");
        text.push_str(line.trim_end());
        text.push('\n');
    }
    let Counts { passed, failed } = total(rows);
    text.push_str(&format!("\n{passed} passed, {failed} failed\n"));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn missing_lines(output: &str) -> Vec<String> {
        let mut progress = Progress::default();
        output.lines().for_each(|line| progress.line(line));
        progress.missing_lines()
    }

    #[test]
    fn tests_without_a_result_count_as_failed() {
        let output = "running 4 tests\ntest a has been running for over 60 seconds\n\
            test b has been running for over 60 seconds\nrunning 1 test\ntest a ... ok\n\
            test c ... ignored";
        let expected = ["test b ... FAILED", "test result: FAILED. 1 passed; 2 failed"];
        assert_eq!(missing_lines(output), expected);
        let expected = ["test a ... FAILED", "test result: FAILED. 0 passed; 1 failed"];
        assert_eq!(missing_lines("running 1 test\ntest a ... "), expected);
    }

    #[test]
    fn no_line_is_missing_after_the_summary() {
        let output = "running 1 test\ntest a ... ok\ntest result: ok. 1 passed; 0 failed";
        assert_eq!(missing_lines(output), [""; 0]);
    }

    #[test]
    fn counts_are_read_from_summary_lines() {
        let ran = "test result: ok. 12 passed; 0 failed; 1 ignored; 0 measured; 3 filtered out; \
        finished in 0.1s";
        let broke =
            "test result: FAILED. 1 passed; 2 failed; 0 ignored; 0 measured; 0 filtered out";
        for (line, expected) in [
            (ran, Some((12, 0))),
            (broke, Some((1, 2))),
            ("7 passed, 1 failed", Some((7, 1))),
            ("  7 passed, 1 failed  ", Some((7, 1))),
            ("1 of 9 blocks drifted, 8 matched, 2 hidden, 0 not run, 12 s", Some((8, 1))),
            ("one of 9 blocks drifted, 8 matched", None),
            ("1 chapter needed a second try: addresses", None),
            ("2 chapters needed a second try: addresses, tokens", None),
            ("test result: ok", None),
            ("test result: ok. many passed; 0 failed", None),
            ("running 7 tests", None),
            ("7 passed, 1 failed, 3 more", None),
            ("", None),
        ] {
            let counts = expected.map(|(passed, failed)| Counts { passed, failed });
            assert_eq!(counts_of_line(line), counts, "{line}");
        }
    }

    #[test]
    fn test_line_gives_name_and_result() {
        for (line, expected) in [
            ("test a::b ... ok", Some(("a::b", true))),
            ("test a::b ... FAILED", Some(("a::b", false))),
            ("test a::b ... ignored", None),
            ("test result: ok. 1 passed; 0 failed", None),
            ("a test ... ok", None),
        ] {
            assert_eq!(test_of_line(line), expected, "{line}");
        }
    }

    #[test]
    fn properties_are_functions_inside_proptest() {
        let text = "fn a() {}
    proptest! {
        #[test]
        fn b(x in 0..3) {
            fn_like();
        }
        fn c(y in any::<u8>()) {}
    }
    fn d() {}
";
        assert_eq!(properties_of(text), ["b", "c"]);
    }

    #[test]
    fn result_table_ends_with_the_sum() {
        let row = |kind: &str, passed, failed, note: &str| Row {
            kind: kind.into(),
            counts: Counts { passed, failed },
            took: Duration::from_millis(1250),
            note: note.into(),
        };
        let rows = [row("unit", 10, 0, ""), row("containers", 0, 1, "no engine answers")];
        let expected = "kind        passed  failed  seconds
unit            10       0      1.2
containers       0       1      1.2  no engine answers

10 passed, 1 failed
";
        assert_eq!(table(&rows), expected);
        assert_eq!(total(&rows), Counts { passed: 10, failed: 1 });
    }
}
