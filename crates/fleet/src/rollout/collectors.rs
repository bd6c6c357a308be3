//! Decides which collecting hosts a step affects, and whether their answers fail the step.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_base::ident::{HostName, counted};
use quorate_exchange::deploys::progress::{HostState, KnownHost};
use quorate_exchange::exports::Export;
use quorate_exchange::exports::acks::Absence;
use quorate_exchange::exports::collector::outcome::KeptHosts;
use quorate_exchange::exports::convergence::Ack;
use quorate_exchange::exports::roster::interest::Interest;

/// What a check predicts for a host with collect rules.
#[derive(Clone, Debug)]
pub struct Forecast {
    pub interest: Interest,
    /// By how much the change raises [`Ack::held`].
    pub new_holds: usize,
    /// Whether a rule with `block` will still wait for its `min`.
    pub is_blocked: bool,
    pub kept: KeptHosts,
}

pub type Forecasts = BTreeMap<HostName, Forecast>;

/// The old and new versions of the exports that differ. Both lists are sorted by address.
pub fn changed<'e>(before: &'e [Arc<Export>], after: &'e [Arc<Export>]) -> Vec<&'e Export> {
    let mut all = Vec::new();
    for (these, others) in [(before, after), (after, before)] {
        for export in these {
            let place = others.binary_search_by(|other| other.address.cmp(&export.address));
            if !place.is_ok_and(|at| others[at] == *export) {
                all.push(&**export);
            }
        }
    }
    all
}

/// Whether a host may collect one of these exports. A check does not know all rules, such as those
/// of a local graph file, so the topics in the host's report count too.
pub fn is_affected(host: &KnownHost, forecast: Option<&Forecast>, exports: &[&Export]) -> bool {
    let rules = forecast.map(|it| (it.interest.slots(), it.interest.wanting()));
    exports.iter().any(|export| {
        let topic = export.address.topic();
        let is_reported = host.topics().map(|all| all.contains(&topic.to_string()));
        match &rules {
            Some((topics, wanting)) if topics.contains(&topic) => {
                is_reported != Some(false) && wanting.wants(export)
            }
            _ => is_reported == Some(true),
        }
    })
}

/// What has become of a step's exports on a collecting host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Applied,
    Absent(Absence),
    /// The host has only failures that it had before the rollout.
    FailedBefore(Ack),
    /// The host holds exports back, as it did before or as the plan has predicted.
    HeldAsExpected,
    Failed(Ack),
    Held,
    /// The host has not finished in time. The text says what it waits for.
    Late(Option<String>),
}

impl Outcome {
    /// Judges a host's answer to `request`. `tolerated` has the failures and holds that are no
    /// fault of the step.
    pub fn of(host: &KnownHost, request: i64, tolerated: &Ack) -> Outcome {
        let Some(ack) = host.ack(request).filter(|ack| ack.done) else {
            let why = host.status().and_then(|status| status.waits.clone());
            return host.absence().map_or(Outcome::Late(why), Outcome::Absent);
        };
        let is_new = |name| !tolerated.failed.contains(name);
        let knows_all_names = tolerated.failed.len() == tolerated.failures;
        if ack.failures > tolerated.failures || (knows_all_names && ack.failed.iter().any(is_new)) {
            Outcome::Failed(ack.clone())
        } else if ack.held > tolerated.held {
            Outcome::Held
        } else if ack.failures > 0 {
            Outcome::FailedBefore(ack.clone())
        } else if ack.held > 0 {
            Outcome::HeldAsExpected
        } else {
            Outcome::Applied
        }
    }

    pub fn fails_step(&self) -> bool {
        matches!(self, Outcome::Failed(_) | Outcome::Held | Outcome::Late(_))
    }

    /// The name of the outcome in JSON.
    pub fn word(&self) -> &'static str {
        match self {
            Outcome::Applied => "applied",
            Outcome::Absent(Absence::Offline) => "offline",
            Outcome::Absent(Absence::Paused) => "paused",
            Outcome::FailedBefore(_) => "failed-before",
            Outcome::HeldAsExpected => "held-as-expected",
            Outcome::Failed(_) => "failed",
            Outcome::Held => "held",
            Outcome::Late(_) => "busy",
        }
    }

    pub fn text(&self) -> String {
        const STATUS: &str = "see `quorate status --on all`";
        let failures = |ack: &Ack| {
            if ack.failed.is_empty() {
                let count = counted(ack.failures, "resource");
                return format!("{count} failed; run `quorate status` on that host");
            }
            HostState::Failed { count: ack.failures, names: ack.failed.clone() }.text(None)
        };
        let but = match self {
            Outcome::Applied => return "applied the exports".to_owned(),
            Outcome::Absent(Absence::Offline) => "is offline".to_owned(),
            Outcome::Absent(Absence::Paused) => "is paused".to_owned(),
            Outcome::FailedBefore(ack) => format!("was already failing: {}", failures(ack)),
            Outcome::HeldAsExpected => format!("holds some back, as expected; {STATUS}"),
            Outcome::Failed(ack) => failures(ack),
            Outcome::Held => format!("holds some back, which the plan did not predict; {STATUS}"),
            Outcome::Late(why) => format!("is {}", HostState::Busy(why.clone()).text(None)),
        };
        format!("collects the exports, but {but}")
    }
}

/// See [`quorate_exchange::deploys::DeployRecord::troubled_collectors`].
pub fn troubled(hosts: &BTreeMap<HostName, KnownHost>) -> BTreeSet<String> {
    let is_troubled = |host: &KnownHost| {
        host.topics().is_some_and(|topics| !topics.is_empty())
            && host.status().is_some_and(|status| status.problem.is_some())
    };
    hosts.iter().filter(|(_, host)| is_troubled(host)).map(|(name, _)| name.to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_exchange::exports::convergence::ConvergenceRecord;

    /// Each letter is a failed resource, and `?` one without a name.
    fn ack(letters: &str, held: usize) -> Ack {
        let failed = letters.chars().filter(|it| *it != '?').map(String::from).collect();
        Ack { request: 7, done: true, failures: letters.len(), failed, held, ..Ack::default() }
    }

    #[test]
    fn only_new_failures_and_unpredicted_holds_fail_a_step() {
        for (now, tolerated, word, fails) in [
            (ack("", 0), ack("a", 1), "applied", false),
            (ack("a", 0), ack("ab", 0), "failed-before", false),
            (ack("c", 0), ack("ab", 0), "failed", true),
            (ack("?", 0), ack("?", 0), "failed-before", false),
            (ack("??", 0), ack("?", 0), "failed", true),
            (ack("", 1), ack("", 1), "held-as-expected", false),
            (ack("a", 2), ack("a", 1), "held", true),
            (Ack { done: false, ..ack("", 0) }, ack("", 0), "busy", true),
            (Ack { request: 6, ..ack("", 0) }, ack("", 0), "busy", true),
        ] {
            let mut record = ConvergenceRecord::new(1, "", true);
            record.acks.push(now);
            let host = KnownHost { online: true, record: Some(record) };
            let outcome = Outcome::of(&host, 7, &tolerated);
            assert_eq!((outcome.word(), outcome.fails_step()), (word, fails), "{host:?}");
        }
    }
}
