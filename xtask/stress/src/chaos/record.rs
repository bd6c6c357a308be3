//! Defines the format of the history file that `cargo xtask chaos` writes. Each line describes one
//! test, which injects a random sequence of faults. The line holds the faults, the versions of the
//! tested programs, and the results. `--resume` uses these lines to continue an interrupted run.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Outcome;
use super::collected::{FileOutcome, FileResults};
use super::history::{Act, largest_gap};
use super::programs::Build;
use super::schedule::{Event, Frame, Kind, describe};

/// The version of the history file's format. Increase it when [`Row`] changes, or when the test
/// checks its results differently. Lines with another version are ignored.
const SCHEMA: u8 = 2;
/// The maximum number of problems that the history file lists for one test run.
const WRONG: usize = 3;

/// One line of the history file: a schedule of faults, and the result of running that schedule.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Row {
    /// The format version of this row: the value of [`SCHEMA`] in the toolkit that wrote it.
    pub(super) schema: u8,
    /// The seed of the schedule.
    pub(super) seed: u64,
    /// Number of nodes.
    pub(super) nodes: u8,
    /// Whether the nodes used TLS.
    pub(super) tls: bool,
    /// Duration of the schedule.
    pub(super) seconds: u64,
    /// The kinds of faults that the schedule could contain.
    pub(super) kinds: Vec<Kind>,
    /// The planned events as text.
    pub(super) schedule: String,
    /// The build under test.
    pub(super) build: Build,
    /// The day on which the schedule ran.
    pub(super) day: String,
    /// The versions of quorate, etcd and the kernel, and the number of processors.
    pub(super) versions: BTreeMap<String, String>,
    /// Number of injected faults by kind.
    pub(super) faults: BTreeMap<Kind, usize>,
    /// Faults that the machine does not support, with the reasons.
    pub(super) refused: Vec<(Kind, String)>,
    /// Number of acknowledged writes, including the compare-and-swap writes in `swaps`.
    pub(super) writes: usize,
    /// Number of acknowledged compare-and-swap writes. Each increments the same counter.
    pub(super) swaps: usize,
    /// Number of answered reads.
    pub(super) reads: usize,
    /// Number of Raft terms with an elected leader.
    pub(super) elections: usize,
    /// Number of acknowledged writes that were lost.
    pub(super) lost: usize,
    /// Number of errors found when checking the clients' shared counter. It is an error if two
    /// acknowledged increments wrote the same value. It is also an error if an acknowledged value
    /// is higher than the counter at the end of the test.
    pub(super) twice: usize,
    /// Number of responses that returned older data than an earlier response.
    pub(super) stale: usize,
    /// Number of Raft terms with two leaders.
    pub(super) split: usize,
    /// The longest time between two acknowledged writes.
    pub(super) gap_ms: u64,
    /// Time from the repair of the last fault until all nodes were healthy.
    pub(super) converged_ms: Option<u64>,
    /// Time from the repair of the last fault until every node had collected the exports of all
    /// nodes.
    pub(super) exports_ms: Option<u64>,
    /// The test of the collected files, unless it was left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) files: Option<FileResults>,
    /// Whether the schedule passed all checks.
    pub(super) fine: bool,
    /// Descriptions of the worst problems. At most [`WRONG`] of them are about the store.
    pub(super) wrong: Vec<String>,
}

impl Row {
    /// Creates the row for a schedule that has not run yet.
    pub(super) fn asked(seed: u64, frame: &Frame, events: &[Event], build: &Build) -> Row {
        Row {
            schema: SCHEMA,
            seed,
            nodes: frame.nodes,
            tls: frame.tokens,
            seconds: frame.over.as_secs(),
            kinds: frame.kinds.clone(),
            schedule: describe(events),
            build: build.clone(),
            ..Row::default()
        }
    }

    /// Whether this row has the same schedule, settings and build as `asked`.
    pub(super) fn answers(&self, asked: &Row) -> bool {
        let about = |row: &Row| (row.schema, row.seed, row.nodes, row.tls, row.seconds);
        let same = about(self) == about(asked) && self.schedule == asked.schedule;
        let files = |row: &Row| row.files.clone().map(|files| (files.plan, files.programs));
        same && files(self) == files(asked) && self.build.same(&asked.build)
    }

    /// Whether the store was tested, and not only the collected files.
    pub(super) fn tests_store(&self) -> bool {
        self.kinds.iter().any(|kind| !kind.is_for_files())
    }

    /// Adds the results of the test of the collected files.
    pub(super) fn add_files(&mut self, outcome: FileOutcome) {
        for kind in outcome.faults {
            *self.faults.entry(kind).or_default() += 1;
        }
        self.files = Some(outcome.results);
        self.fine &= outcome.wrong.is_empty();
        self.wrong.extend(outcome.wrong);
    }

    /// Fills in the row with the results of running the schedule.
    pub(super) fn played(mut self, events: &[Event], outcome: &Outcome) -> Row {
        for kind in events.iter().filter_map(|event| event.action.kind()) {
            *self.faults.entry(kind).or_default() += 1;
        }
        for (kind, _) in &outcome.refused {
            self.faults.entry(*kind).and_modify(|times| *times = times.saturating_sub(1));
        }
        let count = |is: fn(&Act) -> bool| outcome.ops.iter().filter(|op| is(&op.act)).count();
        let ms = |took: Duration| u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        let (verdict, mut wrong) = (&outcome.verdict, outcome.wrong());
        let fine = wrong.is_empty();
        wrong.truncate(WRONG);
        Row {
            versions: outcome.versions.clone(),
            refused: outcome.refused.clone(),
            writes: count(|act| !matches!(act, Act::Read { .. })),
            swaps: count(|act| matches!(act, Act::Swap { .. })),
            reads: count(|act| matches!(act, Act::Read { .. })),
            elections: outcome.elections,
            lost: verdict.lost.len(),
            twice: verdict.twice.len(),
            stale: verdict.stale.len(),
            split: verdict.split.len(),
            gap_ms: largest_gap(&outcome.ops) / 1000,
            converged_ms: outcome.converged.map(ms),
            exports_ms: outcome.spread.map(ms),
            fine,
            wrong,
            ..self
        }
    }

    /// Marks the row as failed, for a schedule that stopped early. `why` is the reason.
    pub(super) fn broken_off(self, why: &str) -> Row {
        let wrong = vec![format!("stopped early: {why}")];
        Row { fine: false, wrong, ..self }
    }
}

/// Reads the lines of a history file. Skips lines that are incomplete or have another format.
pub(super) fn read(text: &str) -> Vec<Row> {
    text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// Finds earlier results for the requested fault schedules. The parameter `rows` is the history,
/// oldest first. The list `asked` has one row per requested schedule. Returns two lists:
///
/// - The newest results, one per schedule, ordered by the schedule's random seed.
/// - The older failures of the same schedules.
pub(super) fn last(rows: &[Row], asked: &[Row]) -> (Vec<Row>, Vec<Row>) {
    let (mut last, mut before) = (BTreeMap::new(), Vec::new());
    for row in rows.iter().filter(|row| asked.iter().any(|one| row.answers(one))) {
        before.extend(last.insert(row.seed, row.clone()).filter(|old: &Row| !old.fine));
    }
    (last.into_values().collect(), before)
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::schedule::Action;
    use super::*;

    /// A sample row for a test run that passed all checks.
    pub(in super::super) fn row(seed: u64, image: &str) -> Row {
        let build = Build { commit: "c0ffee".into(), exact: false, image: image.into() };
        let (nodes, over) = (5, Duration::from_secs(60));
        let frame = Frame { nodes, over, tokens: false, kinds: vec![Kind::Kill] };
        let events = [Event { at: Duration::from_secs(1), action: Action::Kill(2) }];
        Row { fine: true, ..Row::asked(seed, &frame, &events, &build) }
    }

    #[test]
    fn line_counts_for_same_schedule_and_programs() {
        let asked = row(7, "a1");
        let of = |commit: &str, exact| Build { commit: commit.into(), exact, image: "b2".into() };
        let exact = Row { build: Build { exact: true, ..asked.build.clone() }, ..asked.clone() };
        for (line, asked, counts) in [
            (row(7, "a1"), &asked, true),
            (row(8, "a1"), &asked, false),
            (row(7, "b2"), &asked, false),
            (Row { seconds: 20, ..row(7, "a1") }, &asked, false),
            (Row { tls: true, ..row(7, "a1") }, &asked, false),
            (Row { files: Some(FileResults::default()), ..row(7, "a1") }, &asked, false),
            (Row { schema: 1, ..row(7, "a1") }, &asked, false),
            (Row { schedule: "1.0 s kill h3".into(), ..row(7, "a1") }, &asked, false),
            (Row { build: of("c0ffee", true), ..row(7, "a1") }, &exact, true),
            (Row { build: of("c0ffee", true), ..row(7, "a1") }, &asked, false),
            (Row { build: of("c0ffee", false), ..row(7, "a1") }, &exact, false),
            (Row { build: of("0dd", true), ..row(7, "a1") }, &exact, false),
        ] {
            assert_eq!(line.answers(asked), counts, "{line:?}");
        }
    }

    #[test]
    fn last_line_of_a_schedule_counts() {
        let failed = row(2, "a1").broken_off("no answer");
        let line = |row: &Row| serde_json::to_string(row).expect("JSON");
        let played = [row(3, "a1"), failed.clone(), row(2, "a1"), row(2, "a1"), row(1, "b2")];
        let mut text: Vec<String> = played.iter().map(line).collect();
        text.insert(1, "{\"schema\": 1, \"seed\": 3}".to_owned());
        text.push(line(&row(1, "a1")).split_off(9));
        let asked: Vec<Row> = (1..=3).map(|seed| row(seed, "a1")).collect();
        let (rows, before) = last(&read(&text.join("\n")), &asked);
        assert_eq!(rows, [row(2, "a1"), row(3, "a1")]);
        assert_eq!(before, [failed]);
    }
}
