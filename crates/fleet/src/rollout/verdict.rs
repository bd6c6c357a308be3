//! Decides whether a deploy is done, has failed or is blocked. `quorate deploy` and
//! `quorate deploy status` both judge by this, from the reports of the hosts.

use std::collections::BTreeSet;

use serde::Serialize;

use quorate_base::ident::HostName;
use quorate_exchange::deploys::DeployRecord;
use quorate_exchange::deploys::progress::{HostState, HostStates, KnownHost, KnownHosts};
use quorate_protocol::verdict::WaitReason;

/// The outcome of a deploy. On several hosts, the last one in this order counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum DeployVerdict {
    /// Every online host has applied everything.
    Done,
    /// A host cannot go on until a person acts.
    Blocked,
    /// A host is still working, so the outcome is open.
    Unfinished,
    Failed,
}

impl DeployVerdict {
    pub fn of_host(state: &HostState) -> Self {
        match state {
            state if state.has_failed() => DeployVerdict::Failed,
            state if state.awaits_operator() => DeployVerdict::Blocked,
            HostState::Blocked(_) | HostState::Kept(_) => DeployVerdict::Blocked,
            HostState::Busy(_) => DeployVerdict::Unfinished,
            _ => DeployVerdict::Done,
        }
    }

    /// The verdict on the deploy `record`, for the `states` of the hosts that count.
    pub fn of<'s>(
        record: &DeployRecord,
        states: impl IntoIterator<Item = &'s HostState>,
        hosts: &KnownHosts,
    ) -> Self {
        let worst = states.into_iter().map(DeployVerdict::of_host).max();
        let worst = worst.unwrap_or(DeployVerdict::Done);
        // Until all hosts have the deploy, old and new exports may be in conflict.
        if worst == DeployVerdict::Done && !hosts_with_unapplied_exports(record, hosts).is_empty() {
            return DeployVerdict::Failed;
        }
        worst
    }
}

/// The hosts that reject more exports, or fail to publish more, than before the deploy `record`.
pub fn hosts_with_unapplied_exports(record: &DeployRecord, hosts: &KnownHosts) -> Vec<HostName> {
    let mut found = Vec::new();
    for (name, host) in hosts.iter().filter(|(_, host)| host.online) {
        if record.health.has_new_unapplied_exports(name, host) {
            found.push(name.clone());
        }
    }
    found
}

/// The busy hosts among `states` that cannot go on until a person acts. `hosts` has all hosts of
/// the cluster, because a host may wait for one that the deploy does not select.
pub fn blocked_hosts(states: &HostStates, hosts: &KnownHosts) -> BTreeSet<HostName> {
    let mut blocked = BTreeSet::new();
    for (name, state) in states {
        if matches!(state, HostState::Busy(_))
            && hosts.get(name).is_some_and(|host| is_blocked(host, hosts))
        {
            blocked.insert(name.clone());
        }
    }
    blocked
}

/// Gives the `blocked` hosts their state, with the reason and its advice.
pub fn mark_blocked(states: &mut HostStates, blocked: &BTreeSet<HostName>, hosts: &KnownHosts) {
    for name in blocked {
        states.insert(name.clone(), HostState::Blocked(explain(name, &hosts[name])));
    }
}

fn is_blocked(host: &KnownHost, hosts: &KnownHosts) -> bool {
    let Some(record) = &host.record else { return false };
    if record.is_paused() || reason_for_operator(host).is_some() {
        return true;
    }
    if let Some(turns) = host.turns().filter(|turns| turns.is_blocked) {
        let mut awaited = hosts.iter().filter(|(name, _)| turns.awaits.contains(name.as_str()));
        return !awaited.any(|(_, other)| is_working(other));
    }
    // Any host may yet publish the exports that a rule with `block` waits for.
    record.blocked && !hosts.values().any(is_working)
}

/// Whether a host may still change by itself.
fn is_working(host: &KnownHost) -> bool {
    let is_stuck =
        host.turns().is_some_and(|turns| turns.is_blocked) || reason_for_operator(host).is_some();
    let has_work = host
        .record
        .as_ref()
        .is_some_and(|record| !record.converged && !record.is_paused() && !record.blocked);
    host.online && has_work && !is_stuck
}

fn reason_for_operator(host: &KnownHost) -> Option<&WaitReason> {
    host.status()?.reasons.iter().find(|reason| reason.needs_operator)
}

fn explain(name: &HostName, host: &KnownHost) -> String {
    let Some(status) = host.status() else { return String::new() };
    if let Some(pause) = &status.paused {
        return format!("it is {pause}. Run `quorate resume --on {name}` to end the pause");
    }

    let delaying = || status.reasons.iter().find(|reason| reason.delays);
    let Some(reason) = reason_for_operator(host).or_else(delaying) else {
        return format!("see `quorate status --on {name}`");
    };
    match &reason.advice {
        Some(advice) => format!("{}. {advice}", reason.summary()),
        None => format!("{}; see `quorate status --on {name}`", reason.summary()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_exchange::deploys::Deploys;
    use quorate_exchange::deploys::health::DeployHealth;
    use quorate_exchange::exports::convergence::ConvergenceRecord;
    use quorate_exchange::locks::turns::TurnReport;

    fn name(text: &str) -> HostName {
        HostName::parse(text).unwrap()
    }

    fn host(is_converged: bool, edit: impl FnOnce(&mut ConvergenceRecord)) -> KnownHost {
        let mut record = ConvergenceRecord::new(1, "", is_converged);
        edit(&mut record);
        KnownHost { online: true, record: Some(record) }
    }

    fn waiting_for(other: &str) -> KnownHost {
        let awaits = [other.to_owned()].into();
        let turns = TurnReport { is_blocked: true, awaits, ..TurnReport::default() };
        host(false, |record| record.turns = Some(turns))
    }

    #[test]
    fn host_is_blocked_unless_the_one_that_it_awaits_still_works() {
        for (other, is_blocked) in [
            (host(false, |_| ()), false),
            (host(true, |_| ()), true),
            (waiting_for("w1"), true),
            (KnownHost { online: false, ..host(false, |_| ()) }, true),
        ] {
            let hosts = KnownHosts::from([(name("w1"), waiting_for("w2")), (name("w2"), other)]);
            let states = HostStates::from([(name("w1"), HostState::Busy(None))]);
            assert_eq!(blocked_hosts(&states, &hosts).len(), usize::from(is_blocked), "{hosts:?}");
        }
    }

    #[test]
    fn only_a_newly_unapplied_export_fails_a_deploy() {
        let with = |count| {
            KnownHosts::from([(name("lb"), host(true, |record| record.unapplied_exports = count))])
        };
        let health = DeployHealth::before(&Deploys::default(), &with(1));
        let record = DeployRecord { health, ..DeployRecord::new("", 0, 0, "", 0) };
        let done = [HostState::Converged(Some(1), None), HostState::Offline];

        assert_eq!(DeployVerdict::of(&record, &done, &with(1)), DeployVerdict::Done);
        assert_eq!(DeployVerdict::of(&record, &done, &with(2)), DeployVerdict::Failed);
        let earlier = DeployRecord::new("", 0, 0, "", 0);
        assert_eq!(DeployVerdict::of(&earlier, &done, &with(2)), DeployVerdict::Done);
    }
}
