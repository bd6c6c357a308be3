//! Remembers the jobs that have failed, for `cargo xtask test --failed`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Context as _;

use super::outcome::Outcome;
use super::plan::{Job, Runner};
use lab::paths;

/// The jobs that have failed and not passed since, each as its group and its name.
#[derive(Debug, Default)]
pub(super) struct Failures(BTreeSet<(String, String)>);

impl Failures {
    /// Reads the failures of earlier runs in this target folder.
    pub(super) fn load() -> Failures {
        let bytes = std::fs::read(file()).unwrap_or_default();
        Failures(serde_json::from_slice(&bytes).unwrap_or_default())
    }

    pub(super) fn save(&self) -> anyhow::Result<()> {
        std::fs::write(file(), serde_json::to_vec(&self.0)?)
            .with_context(|| format!("cannot write {}", file().display()))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns those of all `jobs` that have failed. Forgets tests that no longer exist.
    pub(super) fn select(&mut self, mut jobs: Vec<Job>) -> Vec<Job> {
        jobs.retain(|job| self.0.contains(&key(job)));
        self.0 = jobs.iter().map(key).collect();
        // With its cache, a check of the book leaves out the chapters that have passed.
        jobs.into_iter().map(|job| Job { name: key(&job).1, ..job }).collect()
    }

    /// Adds the results of a run. A job that did not run keeps its earlier result.
    pub(super) fn update(&mut self, jobs: &[Job], outcomes: &[Outcome]) {
        for (job, outcome) in jobs.iter().zip(outcomes) {
            if outcome.counts.failed > 0 {
                self.0.insert(key(job));
            } else if outcome.counts.skipped == 0 && *outcome != Outcome::default() {
                self.0.remove(&key(job));
            }
        }
    }
}

fn file() -> PathBuf {
    paths::target().join("failed-tests.json")
}

fn key(job: &Job) -> (String, String) {
    (job.group.clone(), job.name.replace(" --no-cache", ""))
}

/// The commands that repeat the failed jobs, as lines. Empty if no job has failed. The limits of a
/// `long` run need the optimised agent.
pub(super) fn advice(jobs: &[Job], outcomes: &[Outcome], long: bool) -> String {
    let repeat = format!("cargo xtask test --failed{}", if long { " --full" } else { "" });
    let failed = jobs.iter().zip(outcomes).filter(|(_, outcome)| outcome.counts.failed > 0);
    let command = |(job, _): (&Job, _)| match job.runner {
        Runner::Tests { .. } => format!("  {repeat} {}\n", job.name),
        Runner::Toolkit | Runner::OnEngine(_) => format!("  {repeat} --filter '{}'\n", job.group),
    };
    let commands: String = failed.map(command).collect();
    if commands.is_empty() {
        return commands;
    }
    format!("`{repeat}` repeats all failures. To repeat one:\n{commands}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test::outcome::Counts;
    use crate::test::plan::Load;

    fn outcome(counts: Counts) -> Outcome {
        Outcome { counts, ..Outcome::default() }
    }

    #[test]
    fn failure_is_remembered_until_its_job_passes_or_is_gone() {
        let jobs = ["a", "b --no-cache", "c", "d"].map(|it| Job::toolkit("g", it, Load::Light));
        let mut failures = Failures::default();
        failures.update(&jobs, &[Counts::FAILED; 4].map(outcome));
        failures.update(&jobs[..2], &[Counts::PASSED, Counts::SKIPPED].map(outcome));
        let again = failures.select(jobs[..3].to_vec());
        assert_eq!(Vec::from_iter(again.iter().map(|job| &*job.name)), ["b", "c"]);
        failures.update(&again, &[Counts::PASSED; 2].map(outcome));
        assert!(failures.is_empty());
    }

    #[test]
    fn advice_has_one_command_for_each_failure() {
        let book = Job::toolkit("book sid", "book verify", Load::Light);
        let runner = Runner::Tests { executable: PathBuf::new(), directory: PathBuf::new() };
        let jobs = [Job { name: "a::b".into(), runner, ..book.clone() }, book];
        assert_eq!(advice(&jobs, &[Counts::PASSED; 2].map(outcome), false), "");
        let expected = "`cargo xtask test --failed` repeats all failures. To repeat one:
  cargo xtask test --failed a::b
  cargo xtask test --failed --filter 'book sid'
";
        assert_eq!(advice(&jobs, &[Counts::FAILED; 2].map(outcome), false), expected);
    }
}
