//! Says why a rule does not follow its exports. Its times count from the start of the agent.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::messages::accept_command;
use super::outcome::subject;
use crate::exports::Address;
use quorate_base::ident::{HostName, ResourceId, counted};
use quorate_base::spec::rule::mention;
use quorate_protocol::text::listed_up_to;
use quorate_protocol::verdict::{WaitCause, WaitReason};

/// How many frozen resources or kept hosts a reason names.
const NAMED_MAX: usize = 5;

/// A rule that holds something back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleDelay {
    pub(super) rule: Arc<str>,
    pub(super) cause: DelayCause,
    /// The step in which this cause first appeared.
    pub(super) since: Duration,
    /// The exports that the rule selects, but whose present version it does not apply.
    pub(super) unapplied: BTreeSet<Address>,
    /// The hosts whose missing entries its guard keeps.
    pub(super) kept_hosts: BTreeSet<HostName>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DelayCause {
    /// Its `wait` ends at this time.
    Quiet(Duration),
    /// An export of this host is not published yet, or a large one is being downloaded.
    Incoming,
    TooFew {
        min: usize,
    },
    TooMany {
        max: usize,
    },
    /// The rule accepts the drop at this time.
    SuddenDrop(Option<Duration>),
    /// The newest version of an export is unusable, and the rule has the one before.
    OutdatedExport,
    /// The same, without any usable version.
    LostExport,
    /// With `gone: freeze`, the resources whose exports have gone.
    Frozen(Vec<ResourceId>),
}

impl RuleDelay {
    pub(super) fn new(rule: &Arc<str>, cause: DelayCause, now: Duration) -> Self {
        RuleDelay {
            rule: Arc::clone(rule),
            cause,
            since: now,
            unapplied: BTreeSet::new(),
            kept_hosts: BTreeSet::new(),
        }
    }

    /// Keeps the start of a delay that the last step had too.
    pub(super) fn inherit_start_time(&mut self, earlier: &[RuleDelay]) {
        let cause = std::mem::discriminant(&self.cause);
        for delay in earlier {
            if delay.rule == self.rule && std::mem::discriminant(&delay.cause) == cause {
                self.since = delay.since;
            }
        }
    }

    pub fn rule(&self) -> &str {
        &self.rule
    }

    /// Whether the delay ends by itself soon, so that the host has not converged.
    pub fn is_work(&self) -> bool {
        matches!(self.cause, DelayCause::Quiet(_) | DelayCause::Incoming)
    }

    pub fn reason(&self) -> WaitReason {
        let reason = |cause, why: &str, end: &str| {
            WaitReason::new(cause, mention(&self.rule), why, self.since, end)
        };
        let guard = &if self.kept_hosts.is_empty() {
            "holds its result back because of `expect`".to_owned()
        } else {
            let hosts = listed_up_to(self.kept_hosts.iter().map(ToString::to_string), NAMED_MAX);
            format!("keeps the entries of {hosts} because of `expect`")
        };
        match &self.cause {
            DelayCause::Quiet(due) => {
                let why = "delays a change because of its `wait`";
                reason(WaitCause::RuleWait, why, "that time is over").ending_at(Some(*due))
            }
            DelayCause::Incoming => {
                let why = "lacks an export that this host is publishing or downloading";
                reason(WaitCause::Exchange, why, "that export arrives")
            }
            DelayCause::TooFew { min } => {
                reason(WaitCause::Guard, guard, &format!("it finds {}", counted(*min, "export")))
            }
            DelayCause::TooMany { max } => {
                let end = format!("it finds at most {}", counted(*max, "export"));
                reason(WaitCause::Guard, guard, &end)
            }
            DelayCause::SuddenDrop(until) => {
                reason(WaitCause::Guard, guard, "the exports return, or its `hold` ends")
                    .ending_at(*until)
            }
            DelayCause::OutdatedExport => reason(
                WaitCause::UnusableExport,
                "keeps the last usable version of an export",
                "this host can read the new one",
            ),
            DelayCause::LostExport => {
                let why = "keeps its result, because an export has no usable version";
                let accept = accept_command(&self.rule);
                reason(WaitCause::UnusableExport, why, "that export is published again")
                    .with_advice(format!("{accept} goes on without it, and drops its entry"))
            }
            DelayCause::Frozen(resources) => {
                let names = listed_up_to(resources.iter().map(subject), NAMED_MAX);
                let why = format!("keeps {names} without an export, because of `gone: freeze`");
                reason(WaitCause::Freeze, &why, "the export returns")
            }
        }
    }
}
