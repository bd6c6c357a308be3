//! Formats the results of `check` as JUnit XML. The test cases are the code blocks of the
//! book.

use crate::commands::trial::Trial;
use crate::document::{Action, At, Making};
use crate::render::escape;

/// The JUnit message for the code blocks of a book chapter that was skipped. A chapter is skipped
/// if it has not changed since it last passed.
const KNOWN: &str = "unchanged since it last passed";

/// The result of a JUnit test case.
enum Ending {
    Good,
    Failed(String),
    Skipped(String),
}

/// The JUnit test cases of one chapter.
#[derive(Default)]
struct Suite {
    cases: String,
    tests: usize,
    failures: usize,
    skipped: usize,
}

impl Suite {
    fn case(&mut self, chapter: &str, name: &str, at: Option<&At>, seconds: f64, ending: Ending) {
        self.tests += 1;
        let body = match ending {
            Ending::Good => String::new(),
            Ending::Failed(text) => {
                self.failures += 1;
                let head = escaped(text.lines().next().unwrap_or_default());
                format!("<failure message=\"{head}\">{}</failure>", escaped(&text))
            }
            Ending::Skipped(why) => {
                self.skipped += 1;
                format!("<skipped message=\"{}\"/>", escaped(&why))
            }
        };
        let place = at.map(|at| format!(" file=\"{}\" line=\"{}\"", escaped(&at.file), at.line));
        self.cases.push_str(&format!(
            "    <testcase{} classname=\"{}\" name=\"{}\" time=\"{seconds:.3}\">{body}\
             </testcase>\n",
            place.unwrap_or_default(),
            escaped(chapter),
            escaped(name)
        ));
    }
}

/// Text for XML, without the control characters that XML forbids.
fn escaped(text: &str) -> String {
    escape(&text.replace(|c: char| c.is_control() && c != '\n' && c != '\t', "\u{fffd}"))
}

/// Returns the JUnit XML report for all chapters of the book.
pub(crate) fn report(all: &[Trial]) -> String {
    document(all.iter().map(|trial| (&*trial.page.chapter.name, suite(trial))))
}

/// Returns the JUnit XML report of one suite. Each case has a name, its seconds, and its failure.
pub fn junit_of<'a>(
    name: &str,
    cases: impl Iterator<Item = (&'a str, f64, Option<String>)>,
) -> String {
    let mut suite = Suite::default();
    for (case, seconds, failure) in cases {
        suite.case(name, case, None, seconds, failure.map_or(Ending::Good, Ending::Failed));
    }
    document([(name, suite)].into_iter())
}

fn document<'a>(suites: impl Iterator<Item = (&'a str, Suite)>) -> String {
    let mut text = String::new();
    let (mut tests, mut failures, mut skipped) = (0, 0, 0);
    for (name, suite) in suites {
        let (own, failed, left) = (suite.tests, suite.failures, suite.skipped);
        (tests, failures, skipped) = (tests + own, failures + failed, skipped + left);
        text.push_str(&format!(
            "  <testsuite name=\"{}\" tests=\"{own}\" failures=\"{failed}\" errors=\"0\" \
            skipped=\"{left}\">\n{}  </testsuite>\n",
            escaped(name),
            suite.cases
        ));
    }
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites tests=\"{tests}\" \
         failures=\"{failures}\" errors=\"0\" skipped=\"{skipped}\">\n{text}</testsuites>\n"
    )
}

fn suite(trial: &Trial) -> Suite {
    let chapter = &trial.page.chapter;
    let mut suite = Suite::default();
    let mut reported: Vec<&str> = Vec::new();
    for (index, block) in chapter.blocks.iter().enumerate() {
        let label = format!("block {}", block.label());
        let drift = trial.drifts.iter().find(|drift| drift.label == label);
        reported.extend(drift.map(|drift| drift.label.as_str()));
        let seen = trial.observed.blocks.get(&index);
        let seconds = seen.map_or(0.0, |seen| seen.elapsed.as_secs_f64());
        let ending = match (drift, seen, &block.action) {
            (Some(drift), ..) => Ending::Failed(drift.report()),
            (None, Some(_), _) => Ending::Good,
            (None, None, Action::Provenance) => continue,
            (None, None, Action::File(_)) if chapter.header.making == Making::Nothing => continue,
            (None, None, Action::NotRun(reason)) => Ending::Skipped(reason.clone()),
            _ if trial.is_cached => Ending::Skipped(KNOWN.to_owned()),
            _ => Ending::Skipped(
                trial.missing_feature.clone().unwrap_or_else(|| "not reached".into()),
            ),
        };
        suite.case(
            &chapter.name,
            &block.label(),
            Some(drift.map_or(&block.at, |drift| &drift.at)),
            seconds,
            ending,
        );
    }
    for drift in trial.drifts.iter().filter(|drift| !reported.contains(&drift.label.as_str())) {
        suite.case(
            &chapter.name,
            &drift.label,
            Some(&drift.at),
            0.0,
            Ending::Failed(drift.report()),
        );
    }
    suite
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::document::tests::chapter;
    use crate::judge::compare;
    use crate::project::Page;
    use crate::record::{BlockResult, StepRecord};

    #[test]
    fn junit_has_one_case_for_each_block() {
        let text = "@run id=a\n```console\n$ one\n1 < 2\n```\n\
                    @run id=b\n```console\n$ two\nsame\n```\n\
                    @skip reason=\"it is \\\"slow\\\"\"\n```console\n$ three\n```\n\
                    @run id=d\n```console\n$ four\n```\n";
        let chapter = chapter(&text.replace("\\\"", "'")).expect("a chapter");
        let page = Page { path: "c.md".into(), chapter };
        let mut trial = Trial::not_run(&page);
        let step = |command: &str, line: &str| StepRecord {
            command: command.into(),
            lines: vec![line.into()],
            ..StepRecord::default()
        };
        let seen = |step| BlockResult { steps: vec![step], ..BlockResult::default() };
        let (one, two) = (seen(step("one", "2 > 1 \u{1b}[1m")), seen(step("two", "same")));
        trial.drifts.extend(compare::find_drift(&page.chapter, &page.chapter.blocks[0], &one));
        trial.observed.blocks.extend([(0, one), (1, two)]);
        let report = report(&[trial]);
        for part in [
            "<testsuites tests=\"4\" failures=\"1\" errors=\"0\" skipped=\"2\">",
            "<testsuite name=\"c\" tests=\"4\" failures=\"1\" errors=\"0\" skipped=\"2\">",
            "file=\"c.md\" line=\"5\" classname=\"c\" name=\"a\"",
            "name=\"a\" time=\"0.000\"><failure message=\"drift  c.md:5  block a  on h1",
            "    5 - 1 &lt; 2\n      + 2 &gt; 1 \\u{1b}[1m\n",
            "name=\"b\" time=\"0.000\"></testcase>",
            "<skipped message=\"it is 'slow'\"/>",
            "name=\"d\" time=\"0.000\"><skipped message=\"not reached\"/>",
        ] {
            assert!(report.contains(part), "{part} is not in {report}");
        }
    }
}
