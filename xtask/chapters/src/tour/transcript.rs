//! Passes the output of a job on to the server, within limits and without secrets.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::protocol::{Job, Line, Report, Verdict};
use crate::output::colour;
use crate::runner::redact::Rules;
use crate::runner::single::Audience;

/// How many lines of a job the page gets.
const LINES_MAX: usize = 1_000;
/// How many bytes of a job the page gets.
const BYTES_MAX: usize = 128 * 1024;
const CUT: &str = "The rest of this output is not shown, because it is too long.";

/// The rules that hide the secrets in the output of a block.
pub(super) struct Secrets {
    pub(super) rules: Arc<Rules>,
    pub(super) chapter: String,
    pub(super) block: String,
}

/// The output of one run of a job.
pub(super) struct Transcript {
    job: Job,
    reports: Sender<Report>,
    /// `None` for a typed command, whose reader may have asked for a token.
    secrets: Option<Secrets>,
    has_several_nodes: bool,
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
    /// A repetition is sent as a whole, so that the page does not flicker.
    is_repetition: bool,
}

impl Transcript {
    pub(super) fn new(
        job: Job,
        reports: Sender<Report>,
        nodes: usize,
        secrets: Option<Secrets>,
    ) -> Arc<Transcript> {
        Arc::new(Transcript {
            job,
            reports,
            secrets,
            has_several_nodes: nodes > 1,
            has_given_up: AtomicBool::new(false),
            attempt: Mutex::default(),
        })
    }

    pub(super) fn give_up(&self) {
        self.has_given_up.store(true, Ordering::SeqCst);
    }

    pub(super) fn finish(&self, verdict: Verdict) {
        let attempt = self.attempt();
        if attempt.is_repetition {
            self.send(Report::Repeated(self.job, attempt.lines.clone()));
        }
        self.send(Report::Finished(self.job, verdict));
    }

    fn attempt(&self) -> MutexGuard<'_, Attempt> {
        self.attempt.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, attempt: &mut Attempt, line: Line) {
        if !attempt.is_repetition {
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
        if let Some(Secrets { rules, chapter, block }) = &self.secrets {
            text = rules.shown(&text, &[chapter, block]);
        }
        self.add(&mut attempt, Line::Output(text));
    }

    fn repeats(&self) {
        let next = Attempt { is_repetition: true, ..Attempt::default() };
        let last = std::mem::replace(&mut *self.attempt(), next);
        self.send(Report::Repeated(self.job, last.lines));
    }

    fn has_given_up(&self) -> bool {
        self.has_given_up.load(Ordering::SeqCst)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::tour::protocol::Mark;

    fn reports(nodes: usize, secrets: Option<Secrets>, work: impl Fn(&Transcript)) -> Vec<Report> {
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
    fn line_gets_its_node_and_loses_its_secret() {
        let rule = "[[rule]]\nname = 'key'\nstem = 'KEY'\nregex = '(k-[0-9]+)'\nhide = true\n";
        let rules = Arc::new(Rules::parse(rule).unwrap());
        let secrets = Secrets { rules, chapter: "a".into(), block: "b".into() };
        let all = reports(2, Some(secrets), |it| it.line("h2", "use k-\u{1b}[1m42"));
        let wanted = [Line::Label("h2:".into()), output("use [KEY]")];
        assert_eq!(all, wanted.map(|line| Report::Printed(Job::Typed, line)));
    }
}
