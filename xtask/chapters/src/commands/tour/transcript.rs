//! Passes the output of a job on to the server, within limits and without secrets.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use super::protocol::{Job, Line, Report, Verdict};
use crate::document::{Rules, colour};
use crate::run::single::Audience;

/// How many lines of a job the page gets.
const LINES_MAX: usize = 1_000;
/// How many bytes of a job the page gets.
const BYTES_MAX: usize = 128 * 1024;
const CUT: &str = "The rest of this output is not shown, because it is too long.";

/// The output of one run of a job.
pub(super) struct Transcript {
    job: Job,
    reports: Sender<Report>,
    /// `None` for a typed command, whose reader may have asked for a token.
    secrets: Option<Rules>,
    has_several_nodes: bool,
    /// The words that only the reader's edits can have brought into the output.
    edited_words: OnceLock<BTreeSet<String>>,
    has_given_up: AtomicBool,
    attempt: Mutex<Attempt>,
}

#[derive(Default)]
struct Attempt {
    lines: Vec<Line>,
    bytes: usize,
    is_cut: bool,
    /// The node that has printed the last line.
    node: String,
    shows_edit: bool,
    /// The lines of the attempt before this one. A repetition is sent as a whole, so that the page
    /// does not flicker.
    previous: Option<Vec<Line>>,
}

impl Transcript {
    pub(super) fn new(
        job: Job,
        reports: Sender<Report>,
        nodes: usize,
        secrets: Option<Rules>,
    ) -> Arc<Transcript> {
        Arc::new(Transcript {
            job,
            reports,
            secrets,
            has_several_nodes: nodes > 1,
            edited_words: OnceLock::new(),
            has_given_up: AtomicBool::new(false),
            attempt: Mutex::default(),
        })
    }

    pub(super) fn look_for(&self, edited_words: BTreeSet<String>) {
        self.edited_words.get_or_init(|| edited_words);
    }

    pub(super) fn shows_edit(&self) -> bool {
        self.attempt().shows_edit
    }

    pub(super) fn give_up(&self) {
        self.has_given_up.store(true, Ordering::SeqCst);
    }

    pub(super) fn finish(&self, verdict: Verdict) {
        let attempt = self.attempt();
        if attempt.previous.is_some() {
            self.send(Report::Repeated(self.job, attempt.lines.clone()));
        }
        self.send(Report::Finished(self.job, verdict));
    }

    fn attempt(&self) -> MutexGuard<'_, Attempt> {
        self.attempt.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, attempt: &mut Attempt, line: Line) {
        if attempt.previous.is_none() {
            self.send(Report::Printed(self.job, line.clone()));
        }
        attempt.lines.push(line);
    }

    fn send(&self, report: Report) {
        // Without a receiver, the process is about to end.
        drop(self.reports.send(report));
    }
}

impl Audience for Transcript {
    fn command(&self, text: &str) {
        let mut attempt = self.attempt();
        attempt.node.clear();
        if !text.is_empty() && !attempt.is_cut {
            self.add(&mut attempt, Line::Command(text.to_owned()));
        }
    }

    fn line(&self, node: &str, text: &str) {
        let mut attempt = self.attempt();
        if attempt.is_cut {
            return;
        }
        attempt.bytes += text.len();
        if attempt.bytes > BYTES_MAX || attempt.lines.len() >= LINES_MAX {
            attempt.is_cut = true;
            return self.add(&mut attempt, Line::Label(CUT.to_owned()));
        }

        if self.has_several_nodes && attempt.node != node {
            attempt.node = node.to_owned();
            self.add(&mut attempt, Line::Label(format!("{node}:")));
        }
        let mut text = colour::plain(text);
        if let Some(rules) = &self.secrets {
            text = rules.shown(&text);
        }
        attempt.shows_edit |=
            self.edited_words.get().is_some_and(|it| !it.is_disjoint(&words(&text)));
        self.add(&mut attempt, Line::Output(text));
    }

    fn repeats(&self) {
        let mut attempt = self.attempt();
        let last = std::mem::take(&mut *attempt);
        // Once an edit has arrived everywhere, the book's output will not come any more.
        if last.shows_edit && last.previous.as_ref() == Some(&last.lines) {
            self.give_up();
        }
        attempt.previous = Some(last.lines.clone());
        self.send(Report::Repeated(self.job, last.lines));
    }

    fn has_given_up(&self) -> bool {
        self.has_given_up.load(Ordering::SeqCst)
    }
}

pub(super) fn words(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| c.is_whitespace() || "\"'\\,:{}[]/".contains(c));
    words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::commands::tour::protocol::Mark;

    fn reports(nodes: usize, secrets: Option<Rules>, work: impl Fn(&Transcript)) -> Vec<Report> {
        let (sender, reports) = mpsc::channel();
        work(&Transcript::new(Job::Typed, sender, nodes, secrets));
        reports.iter().collect()
    }

    fn output(text: &str) -> Line {
        Line::Output(text.to_owned())
    }

    #[test]
    fn endless_output_is_cut_once() {
        for (line, shown) in [("y".to_owned(), LINES_MAX), ("y".repeat(BYTES_MAX / 2), 2)] {
            let all = reports(1, None, |it| (0..2 * LINES_MAX).for_each(|_| it.line("h1", &line)));
            assert_eq!(all[shown..], [Report::Printed(Job::Typed, Line::Label(CUT.to_owned()))]);
        }
    }

    #[test]
    fn repetition_replaces_the_output_as_a_whole() {
        let verdict = Verdict::new(Mark::Passed, "");
        let all = reports(1, None, |transcript| {
            transcript.line("h1", "old");
            transcript.repeats();
            transcript.line("h1", "new");
            transcript.finish(verdict.clone());
        });
        let wanted = [
            Report::Printed(Job::Typed, output("old")),
            Report::Repeated(Job::Typed, vec![output("old")]),
            Report::Repeated(Job::Typed, vec![output("new")]),
            Report::Finished(Job::Typed, verdict),
        ];
        assert_eq!(all, wanted);
    }

    #[test]
    fn wait_ends_when_the_readers_edit_stays_in_the_output() {
        reports(1, None, |transcript| {
            transcript.look_for(words("\"mine\\n\""));
            for line in ["old", "old", "mine, old", "mine, mine", "mine, mine"] {
                assert!(!transcript.has_given_up(), "before {line}");
                transcript.line("h1", line);
                transcript.repeats();
            }
            assert!(transcript.has_given_up());
        });
    }

    #[test]
    fn line_gets_its_node_and_loses_its_secret() {
        let rule = "[[rule]]\nname = 'key'\nstem = 'KEY'\nregex = '(k-[0-9]+)'\nhide = true\n";
        let secrets = Rules::parse(rule).unwrap();
        let all = reports(2, Some(secrets), |it| it.line("h2", "use k-\u{1b}[1m42"));
        let wanted = [Line::Label("h2:".into()), output("use [KEY]")];
        assert_eq!(all, wanted.map(|line| Report::Printed(Job::Typed, line)));
    }
}
