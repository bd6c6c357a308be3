//! What a run has observed. The judge needs nothing else from it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::{Line, NodeClock, StepRecord};
use crate::document::MaskedFailure;

/// The output of some blocks, by their indices in the chapter.
pub(crate) type Outputs = BTreeMap<usize, BlockResult>;

/// The position of a block, and the line of one of its steps.
pub(crate) type StepPlace = (usize, usize);

/// What each figure of a page shows, by the index of the line at which its directive starts.
pub(crate) type Figures = BTreeMap<usize, Vec<String>>;

/// The results of a chapter.
#[derive(Debug, Default)]
pub(crate) struct ChapterResult {
    /// The output of each block.
    pub(crate) blocks: Outputs,
    /// The output of a second run on other nodes, if there was one.
    pub(crate) again: Outputs,
    /// What has happened to the servers of a block after its end, with the index of that block.
    pub(crate) server_failures: Vec<(usize, MaskedFailure)>,
    /// The commands that have left a server running.
    pub(crate) daemons: Vec<StepPlace>,
    pub(crate) figures: Figures,
    /// The output of the servers, by the name of a log file.
    pub(crate) logs: BTreeMap<String, Vec<String>>,
    /// The names of the redaction rules that matched some output.
    pub(crate) matched_rules: BTreeSet<String>,
}

/// The output of a chapter's code block in this run, after the redaction rules were applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BlockResult {
    /// The results of the block's commands, up to the first command that failed.
    pub(crate) steps: Vec<StepRecord>,
    /// The lines of each step with their real values.
    pub(crate) real: Vec<Vec<Line>>,
    /// The output of a command that did not end.
    pub(crate) unfinished: Vec<String>,
    /// The names of the redaction rules that matched the block's output.
    pub(crate) rules: BTreeSet<String>,
    /// Its nodes in this run, if the text does not name them.
    pub(crate) place: Option<String>,
    /// How long the block took.
    pub(crate) elapsed: Duration,
    /// The day on which it ran, like `2026-03-01`.
    pub(crate) date: Option<String>,
    /// The packages of the nodes at the end of the run. Only asked for if output is written.
    pub(crate) packages: Arc<[InstalledPackage]>,
    /// Whether the block was repeated for all the time that `eventually` allows.
    pub(crate) has_waited_out: bool,
    /// Why a further run has not confirmed the output that this one would write.
    pub(crate) unconfirmed: Option<String>,
    /// What is wrong although no comparison shows it.
    pub(crate) masked_failures: Vec<MaskedFailure>,
    /// A unit of systemd that was started before the end of this block, and has failed.
    pub(crate) failed_unit: Option<String>,
    /// Why the block could not finish, such as a timeout or a lost node.
    pub(crate) abort_reason: Option<String>,
}

/// A Debian package on a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct InstalledPackage {
    pub(crate) name: String,
    pub(crate) version: String,
}

impl InstalledPackage {
    /// Reads a line of `dpkg-query --show`.
    pub(crate) fn parse(line: &str) -> Option<InstalledPackage> {
        let (name, version) = line.split_once(char::is_whitespace)?;
        Some(InstalledPackage { name: name.to_owned(), version: version.to_owned() })
    }
}

/// What the traps have noted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TrapEvent {
    /// A command outside any condition has failed.
    Failed { code: i64, command: String },
    /// An element of a pipeline has failed. `ran` ends with the first words of its simple commands.
    Pipe { codes: Vec<i64>, ran: Vec<String> },
    /// A job with this process ID has started.
    Job(i64),
    /// `curl` has received an answer.
    Http(Answer),
    /// The command has ended.
    Clock(NodeClock),
}

impl TrapEvent {
    pub(crate) fn parse(note: &str) -> Option<TrapEvent> {
        let (kind, rest) = note.split_once(' ')?;
        let (number, text) = rest.split_once(' ').unwrap_or((rest, ""));
        match kind {
            "failed" => {
                Some(TrapEvent::Failed { code: number.parse().ok()?, command: text.to_owned() })
            }
            "pipe" => Some(TrapEvent::Pipe {
                codes: number.split(',').map(|code| code.parse().ok()).collect::<Option<_>>()?,
                ran: text.split(' ').map(str::to_owned).collect(),
            }),
            "http" => Answer::parse(rest).map(TrapEvent::Http),
            "clock" => NodeClock::parse(rest).map(TrapEvent::Clock),
            "job" => number.parse().ok().map(TrapEvent::Job),
            _ => None,
        }
    }
}

/// The last answer to one request, after redirects and retries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    /// Whether the exit code of `curl` reports the error, as with `--fail`.
    pub(crate) is_reported: bool,
    pub(crate) method: String,
    pub(crate) url: String,
    /// Whether the body went into a file.
    pub(crate) is_saved: bool,
}

impl Answer {
    pub(crate) fn parse(note: &str) -> Option<Answer> {
        let mut words = note.split_whitespace();
        Some(Answer {
            status: words.next()?.parse().ok()?,
            is_reported: words.next()? == "22",
            method: words.next()?.to_owned(),
            url: words.next()?.to_owned(),
            is_saved: words.next().is_some(),
        })
    }
}

/// The state of a unit of systemd.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Unit {
    pub(crate) name: String,
    /// All names by which a command may mean it, as `bind9.service` means `named.service`.
    pub(crate) names: Vec<String>,
    /// Differs for each start. Empty before the first one.
    pub(crate) invocation: String,
    /// How often systemd has restarted it by itself.
    pub(crate) restarts: u32,
    pub(crate) state: String,
    pub(crate) awaits_restart: bool,
    /// `success`, or why its last run has failed.
    pub(crate) result: String,
    pub(crate) has_timer: bool,
}

impl Unit {
    /// The properties that [`Self::parse`] reads.
    pub(crate) const PROPERTIES: &str =
        "Id,Names,InvocationID,NRestarts,ActiveState,SubState,Result,TriggeredBy";

    /// Reads one paragraph of `systemctl show`.
    pub(crate) fn parse(lines: &[String]) -> Option<Unit> {
        let values = BTreeMap::from_iter(lines.iter().filter_map(|line| line.split_once('=')));
        let value = |key: &str| values.get(key).copied().unwrap_or_default();
        let name = *values.get("Id")?;
        let aliases = value("Names").split_whitespace().filter(|alias| *alias != name);
        Some(Unit {
            name: name.to_owned(),
            names: [name].into_iter().chain(aliases).map(str::to_owned).collect(),
            invocation: value("InvocationID").to_owned(),
            restarts: value("NRestarts").parse().unwrap_or(0),
            state: value("ActiveState").to_owned(),
            awaits_restart: value("SubState").contains("auto-restart"),
            result: value("Result").to_owned(),
            has_timer: value("TriggeredBy").contains(".timer"),
        })
    }
}
