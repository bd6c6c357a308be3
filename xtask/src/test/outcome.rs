//! Reads the results of tests from their output, and formats the table of results.

use std::process::ExitStatus;
use std::time::Duration;

use super::plan::Job;
use lab::skip::EXIT_CODE as EXIT_SKIPPED;

/// How many tests passed, failed, and could not run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) passed: usize,
    pub(super) failed: usize,
    pub(super) skipped: usize,
}

impl Counts {
    pub(super) const PASSED: Counts = Counts { passed: 1, failed: 0, skipped: 0 };
    pub(super) const FAILED: Counts = Counts { passed: 0, failed: 1, skipped: 0 };
    pub(super) const SKIPPED: Counts = Counts { passed: 0, failed: 0, skipped: 1 };
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Counts) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.skipped += other.skipped;
    }
}

/// The result of a job, or of all jobs of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Outcome {
    pub(super) counts: Counts,
    pub(super) took: Duration,
    /// Remarks for the table, such as the reason why a test did not run.
    pub(super) notes: Vec<String>,
    /// How many tests or chapters passed only at their second try.
    pub(super) second_tries: usize,
}

impl Outcome {
    /// Reads the outcome of a job from its exit status and its output. A program without a summary
    /// line counts as one test.
    pub(super) fn of(status: ExitStatus, output: &str, took: Duration) -> Outcome {
        if status.code() == Some(EXIT_SKIPPED) {
            let reason = output.lines().next_back().map(Into::into);
            return Outcome {
                counts: Counts::SKIPPED,
                took,
                notes: Vec::from_iter(reason),
                second_tries: 0,
            };
        }
        let counts = match (output.lines().rev().find_map(counts_of_line), status.success()) {
            (Some(counts), true) => counts,
            (Some(counts), false) => Counts { failed: counts.failed.max(1), ..counts },
            (None, true) => Counts::PASSED,
            (None, false) => Counts::FAILED,
        };
        let notes = output.lines().filter(|line| line.contains(" needed a second try: "));
        let numbers =
            notes.clone().filter_map(|line| line.split(' ').next()?.parse::<usize>().ok());
        Outcome {
            counts,
            took,
            second_tries: numbers.sum(),
            notes: notes.map(Into::into).collect(),
        }
    }

    /// Adds the second try of the failed test `name`.
    pub(super) fn add_second_try(&mut self, name: &str, second: &Outcome) {
        self.took += second.took;
        if second.counts == Counts::PASSED {
            self.counts = second.counts;
            self.second_tries = 1;
            self.notes.push(format!("passed at a second try: {name}"));
        }
    }

    /// Counts what has passed only at its second try as failed.
    pub(super) fn reject_second_tries(&mut self) {
        self.counts.passed = self.counts.passed.saturating_sub(self.second_tries);
        self.counts.failed += self.second_tries;
    }
}

/// Parses a summary line in one of three formats:
///
/// - libtest: `test result: ok. 3 passed; 0 failed; …`
/// - The toolkit: `3 passed, 0 failed`
/// - Examples and book chapters: `8 passed, 1 failed, 0 skipped in 12 s, …`
fn counts_of_line(line: &str) -> Option<Counts> {
    let line = line.trim();
    if let Some(rest) = line.strip_prefix("test result: ") {
        let parts: Vec<&str> = rest.split_once(". ")?.1.split("; ").collect();
        return Some(Counts {
            passed: number(&parts, "passed")?,
            failed: number(&parts, "failed")?,
            skipped: number(&parts, "ignored").unwrap_or(0),
        });
    }
    let parts: Vec<&str> = line.split(", ").flat_map(|part| part.split(" in ")).collect();
    let is_of_book = number(&parts, "skipped").is_some();
    if parts.len() != 2 && !is_of_book {
        return None;
    }
    // A page skips its blocks on purpose, so only what this machine cannot run counts as skipped.
    let skipped = number(&parts, "chapters cannot run here").unwrap_or(0);
    Some(Counts { passed: number(&parts, "passed")?, failed: number(&parts, "failed")?, skipped })
}

/// Returns the number before a word, as in `3 passed`.
fn number(parts: &[&str], word: &str) -> Option<usize> {
    parts.iter().find_map(|part| {
        let (number, label) = part.split_once(' ')?;
        (label == word).then(|| number.parse().ok()).flatten()
    })
}

/// A row in the table of results: the name of a group, and the sum of its outcomes.
pub(super) type Row = (String, Outcome);

/// Adds up the outcomes of each group, and sorts the groups by name.
pub(super) fn rows(jobs: &[Job], outcomes: &[Outcome]) -> Vec<Row> {
    let mut groups = std::collections::BTreeMap::<String, Outcome>::new();
    for (job, outcome) in jobs.iter().zip(outcomes) {
        let sum = groups.entry(job.group.clone()).or_default();
        sum.counts += outcome.counts;
        sum.took += outcome.took;
        sum.second_tries += outcome.second_tries;
        let failed = outcome.counts.failed > 0 && outcome.notes.is_empty();
        let failure = failed.then(|| format!("failed: {}", job.name));
        for note in outcome.notes.iter().cloned().chain(failure) {
            if !sum.notes.contains(&note) {
                sum.notes.push(note);
            }
        }
    }
    groups.into_iter().collect()
}

/// Adds up all rows.
pub(super) fn total(rows: &[Row]) -> Counts {
    let mut sum = Counts::default();
    for (_, outcome) in rows {
        sum += outcome.counts;
    }
    sum
}

/// Formats the table of results, and says which tests did not run. The last line gives the total
/// numbers of passed and failed tests.
pub(super) fn report(rows: &[Row], left_out: &[String], advice: &str) -> String {
    let width = rows.iter().map(|(group, _)| group.len()).max().unwrap_or(0).max("group".len());
    let mut text = format!("{:width$}  passed  failed  skipped  seconds\n", "group");
    for (group, Outcome { counts: Counts { passed, failed, skipped }, took, notes, .. }) in rows {
        let seconds = took.as_secs_f64();
        let notes = notes.join("; ");
        let line =
            format!("{group:width$}  {passed:6}  {failed:6}  {skipped:7}  {seconds:7.1}  {notes}");
        text += line.trim_end();
        text.push('\n');
    }
    text.push('\n');
    if !left_out.is_empty() {
        text += "Left out; `cargo xtask test --full` runs these too:\n";
        text.extend(left_out.iter().flat_map(|part| ["  ", part, "\n"]));
    }
    let Counts { passed, failed, skipped } = total(rows);
    if skipped > 0 {
        text += &format!("{skipped} skipped on this machine\n");
    }
    let second_tries: usize = rows.iter().map(|(_, outcome)| outcome.second_tries).sum();
    if second_tries > 0 {
        text += &format!("{second_tries} needed a second try\n");
    }
    text + advice + &format!("{passed} passed, {failed} failed\n")
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    fn outcome(code: i32, output: &str) -> Outcome {
        Outcome::of(ExitStatus::from_raw(code << 8), output, Duration::from_millis(1250))
    }

    #[test]
    fn counts_are_read_from_summary_lines() {
        let ran = "test result: ok. 12 passed; 0 failed; 1 ignored; 0 measured; 3 filtered out; \
        finished in 0.1s";
        let broke =
            "test result: FAILED. 1 passed; 2 failed; 0 ignored; 0 measured; 0 filtered out";
        for (line, expected) in [
            (ran, Some((12, 0, 1))),
            (broke, Some((1, 2, 0))),
            ("7 passed, 1 failed", Some((7, 1, 0))),
            ("  7 passed, 1 failed  ", Some((7, 1, 0))),
            ("8 passed, 1 failed, 3 skipped in 12 s, 2 warnings", Some((8, 1, 0))),
            ("5 passed, 0 failed, 0 skipped in 3 s, 2 chapters cannot run here", Some((5, 0, 2))),
            ("8 passed, one failed, 0 skipped in 3 s", None),
            ("1 chapter needed a second try: addresses", None),
            ("2 chapters needed a second try: addresses, tokens", None),
            ("test result: ok", None),
            ("test result: ok. many passed; 0 failed", None),
            ("running 7 tests", None),
            ("7 passed, 1 failed, 3 more", None),
            ("", None),
        ] {
            let counts =
                expected.map(|(passed, failed, skipped)| Counts { passed, failed, skipped });
            assert_eq!(counts_of_line(line), counts, "{line}");
        }
    }

    #[test]
    fn failed_program_without_failed_tests_is_one_failure() {
        assert_eq!(outcome(1, "").counts, Counts::FAILED);
        let died = outcome(1, "test result: ok. 3 passed; 0 failed; 0 ignored");
        assert_eq!(died.counts, Counts { passed: 3, failed: 1, skipped: 0 });
    }

    #[test]
    fn program_without_a_summary_is_one_test() {
        assert_eq!(outcome(0, "all is well").counts, Counts::PASSED);
    }

    #[test]
    fn skipped_test_is_not_passed_and_gives_its_reason() {
        let skipped = outcome(EXIT_SKIPPED, "running 1 test\nneeds root\n");
        assert_eq!((skipped.counts, skipped.notes), (Counts::SKIPPED, vec!["needs root".into()]));
    }

    #[test]
    fn second_attempt_counts_only_if_the_test_passes() {
        for (code, counts, notes) in [
            (0, Counts::PASSED, &["passed at a second try: a"][..]),
            (1, Counts::FAILED, &[]),
            (EXIT_SKIPPED, Counts::FAILED, &[]),
        ] {
            let mut first = outcome(1, "");
            first.add_second_try("a", &outcome(code, ""));
            assert_eq!(first.counts, counts);
            assert_eq!(first.notes, notes);
        }
    }

    #[test]
    fn result_table_ends_with_the_sum() {
        let rows = [
            ("unit".into(), outcome(0, "10 passed, 0 failed")),
            ("containers".into(), outcome(EXIT_SKIPPED, "no engine answers")),
        ];
        let expected = "\
group       passed  failed  skipped  seconds
unit            10       0        0      1.2
containers       0       0        1      1.2  no engine answers

Left out; `cargo xtask test --full` runs these too:
  3 timing tests
1 skipped on this machine
10 passed, 0 failed
";
        assert_eq!(report(&rows, &["3 timing tests".into()], ""), expected);
    }

    #[test]
    fn second_tries_are_counted_and_can_fail_the_run() {
        let mut book = outcome(0, "2 chapters needed a second try: a, b\n9 passed, 0 failed");
        book.reject_second_tries();
        let report = report(&[("book".into(), book)], &[], "");
        assert!(report.ends_with("\n2 needed a second try\n7 passed, 2 failed\n"), "{report}");
    }
}
