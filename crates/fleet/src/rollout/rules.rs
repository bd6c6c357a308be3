//! The single decisions of a rollout: what it stores, whom it waits for, and when it undoes a step.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::collectors;
use super::steps::Changes;
use quorate_base::ident::HostName;
use quorate_exchange::deploys::health::DeployHealth;
use quorate_exchange::deploys::progress::{HostState, HostStates, KnownHost, KnownHosts};
use quorate_exchange::deploys::sealed::Sealed;
use quorate_exchange::deploys::{DeployRecord, Deploys, Directory, Refused, Submission};
use quorate_protocol::status::FAILED_MAX;

/// No probe can have a longer `timeout`, whatever a host reports.
const PROBE_TIMEOUT_MAX: Duration = Duration::from_hours(24);

/// The number for a new deploy. A host does not try a number again that it has rejected, and it
/// remembers the numbers that a restored store has forgotten.
pub fn next_id(deploys: &Deploys, hosts: &KnownHosts) -> u64 {
    let used = |it: &KnownHost| [it.runs(), it.rejects(), it.status().and_then(|it| it.highest)];
    deploys.next_id(hosts.values().flat_map(used).flatten())
}

/// The part of a deploy's record that does not depend on the cluster.
pub fn record_of(directory: &Directory, on: Option<Vec<String>>, by: &str) -> DeployRecord {
    let size = directory.data().len() as u64;
    let files = directory.paths().count() as u64;
    let files_sha256 = Some(Sealed::files_sha256(directory));
    DeployRecord { on, files_sha256, ..DeployRecord::new(directory.sha256(), size, files, by, 0) }
}

/// Gives a new deploy its number, and notes in its record what the hosts have before it.
pub fn next_deploy(
    mut record: DeployRecord,
    deploys: &Deploys,
    hosts: &KnownHosts,
) -> (u64, DeployRecord) {
    // No host returns to a deploy whose rollback had not reached it yet.
    let finished = deploys.with_finished_rollbacks();
    let followers = hosts.iter().filter(|(_, host)| host.follows());
    let current = followers.map(|(name, host)| (name.clone(), host.has(name, &finished)));
    record.before = Some(finished.before(current));
    record.troubled_collectors = collectors::troubled(hosts);
    record.health = DeployHealth::before(deploys, hosts);
    (next_id(deploys, hosts), record)
}

/// Decides what to store for the record `new`. `again` and `after` are the flags with these names.
///
/// # Errors
/// See [`Refused`].
pub(super) fn submission(
    new: &DeployRecord,
    (again, after): (bool, Option<u64>),
    deploys: &Deploys,
    hosts: &KnownHosts,
) -> Result<Submission, Refused> {
    // A host tries rejected files again only under a new number.
    let is_retried = |id| again && hosts.values().any(|host| host.rejects() == Some(id));
    // After a restore, a host keeps its lost deploy until one with a higher number targets it.
    let is_outrun = |id| {
        let numbers = id..next_id(deploys, hosts);
        hosts.iter().any(|(name, host)| {
            let is_ahead = host.lost_deploy(deploys).is_some_and(|lost| numbers.contains(&lost));
            is_ahead && host.follows() && new.is_for(name)
        })
    };
    // The same holds for a host that an unfinished rollback has left on a later deploy.
    let is_left = deploys.waiting_hosts(hosts).into_iter().any(|host| new.is_for(host));
    let is_outrun =
        |id| is_outrun(id) || (is_left && deploys.unfinished_rollback(hosts) > Some(id));
    match deploys.submit(&new.sha256, new.on.as_deref(), after)? {
        Submission::Nothing(id) | Submission::Extend(id, _) if is_outrun(id) || is_retried(id) => {
            Ok(Submission::Store)
        }
        Submission::Store if !again && let Some(refused) = rolled_back(new, deploys) => {
            Err(refused)
        }
        submission => Ok(submission),
    }
}

/// Refuses files whose last deploy was rolled back, unless all hosts have returned to these files.
fn rolled_back(new: &DeployRecord, deploys: &Deploys) -> Option<Refused> {
    let (id, last) = deploys.iter().rfind(|(_, record)| record.has_files_of(new))?;
    let target = deploys.active().rfind(|(earlier, _)| *earlier < id);
    if target.is_some_and(|(_, it)| it.on.is_none() && it.has_files_of(new)) {
        return None;
    }
    Some(Refused::RolledBack { id, by: last.rolled_back.as_ref()?.by.clone() })
}

/// A host that got the unfinished deploy `begun` in a step, and is now offline. The deploy may have
/// cut it off, so the steps must not continue.
pub(super) fn lost_host<'h>(begun: &DeployRecord, hosts: &'h KnownHosts) -> Option<&'h HostName> {
    let offline = hosts.iter().filter(|(_, host)| host.follows() && !host.online);
    offline.map(|(name, _)| name).find(|name| begun.on.is_some() && begun.is_for(name))
}

/// The offline hosts with a change that no online host can try.
pub(super) fn untried(
    online: &BTreeMap<HostName, Changes>,
    offline: &BTreeMap<HostName, Changes>,
) -> Vec<HostName> {
    let tried: Changes = online.values().flatten().cloned().collect();
    let untried = offline.iter().filter(|(_, changes)| !changes.is_subset(&tried));
    untried.map(|(host, _)| host.clone()).collect()
}

/// The failures that a host had before a rollout, and that its deploy has nothing to do with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OldFailures {
    pub names: Vec<String>,
    /// The number of all failed and blocked resources at that time.
    pub count: usize,
}

/// What a step expects of the hosts. The default is for a deploy without steps.
#[derive(Clone, Debug, Default)]
pub struct Expectation {
    /// The deploy that the step rolls out. `None` in a rollback.
    pub deploy: Option<u64>,
    /// The hosts that must converge in this step.
    pub testers: Vec<String>,
    /// The hosts that a later step is going to change, in their order.
    pub later_hosts: Vec<HostName>,
    pub old_failures: BTreeMap<HostName, OldFailures>,
    /// The hosts that may stay busy, such as those that were paused before the first step.
    pub not_awaited: BTreeSet<HostName>,
    /// The hosts on which a rule with `block` cannot get its exports in this step.
    pub may_block: BTreeSet<HostName>,
    /// The longest `timeout` among the probes of each host.
    pub probe_timeouts: BTreeMap<HostName, Duration>,
}

impl Expectation {
    /// Whether the deploy's change has failed on this host, so that no other host takes it.
    pub fn is_stopped_by(&self, host: &KnownHost) -> bool {
        let mut services = host.turns().into_iter().flat_map(|report| &report.services);
        self.deploy.is_some_and(|id| services.any(|service| service.stopped_deploys.contains(&id)))
    }

    /// How long a host may wait for one of its probes. Its report knows only those of its locks.
    pub(super) fn probe_timeout(&self, name: &HostName, host: &KnownHost) -> Duration {
        let services = host.turns().into_iter().flat_map(|report| &report.services);
        let reported = services.map(|service| service.probe_timeout_seconds).max();
        let reported = Duration::from_secs(reported.unwrap_or_default()).min(PROBE_TIMEOUT_MAX);
        self.probe_timeouts.get(name).copied().unwrap_or(reported)
    }

    /// Stops waiting for the hosts that have got as far as their `block` lets them.
    pub fn excuse_blocked(&mut self, hosts: &KnownHosts, deploys: &Deploys) {
        for (name, host) in self.may_block.iter().filter_map(|name| hosts.get_key_value(name)) {
            let has_deploy = host.runs() == deploys.of_host(name).map(|(id, _)| id);
            if has_deploy && host.record.as_ref().is_some_and(|record| record.blocked) {
                self.not_awaited.insert(name.clone());
            }
        }
    }

    /// Whether the state of a host is older than the rollout, and says nothing about its deploy.
    pub fn excuses(&self, host: &HostName, state: &HostState) -> bool {
        match state {
            HostState::Busy(_) | HostState::Blocked(_) => self.not_awaited.contains(host),
            HostState::Failed { count, names } => self.old_failures.get(host).is_some_and(|old| {
                // A host names only its first failures.
                let may_hide_new = names.len() >= FAILED_MAX && *count > old.count;
                !names.is_empty() && !may_hide_new && names.iter().all(|it| old.names.contains(it))
            }),
            _ => false,
        }
    }
}

/// The time limit of a wait. Its clock stands still while the `wait` of a rule delays a host.
#[derive(Clone, Copy, Debug)]
pub struct TimeLimit {
    limit: Duration,
    extension: Duration,
    /// The arguments of the last call of [`TimeLimit::left`].
    elapsed: Duration,
    rule_wait: Option<Duration>,
}

impl TimeLimit {
    pub fn new(limit: Duration) -> Self {
        TimeLimit { limit, extension: Duration::ZERO, elapsed: Duration::ZERO, rule_wait: None }
    }

    /// Raises the limit. It never falls, because a host needs a moment to report after its probe.
    pub(super) fn allow(&mut self, limit: Duration) {
        self.limit = self.limit.max(limit);
    }

    pub(super) fn limit(&self) -> Duration {
        self.limit
    }

    /// The time that is left. `rule_wait` is the longest delay among the rules that wait now. It
    /// bounds the extension, because exports that keep changing let a rule wait again and again.
    pub fn left(&mut self, elapsed: Duration, rule_wait: Option<Duration>) -> Option<Duration> {
        if let Some(longest) = self.rule_wait {
            // The last export of a step may just miss one delay, and start another.
            let room = (longest * 2).saturating_sub(self.extension);
            self.extension += elapsed.saturating_sub(self.elapsed).min(room);
        }
        self.elapsed = elapsed;
        self.rule_wait = rule_wait;
        let left = self.limit.saturating_add(self.extension).saturating_sub(elapsed);
        (!left.is_zero()).then_some(left)
    }
}

/// The hosts that are worth a further wait. `is_early` says that a new agent has not had the time
/// for its first report.
pub(super) fn awaited<'s>(
    states: &'s HostStates,
    expected: &Expectation,
    is_early: bool,
) -> Vec<&'s str> {
    use HostState::{Busy, Failed, Offline, Rejected, Silent, WentOffline};
    let judged = || states.iter().filter(|(host, state)| !expected.excuses(host, state));
    // An absent agent may only restart. Its return cannot save a deploy that has failed elsewhere.
    let has_failed = judged().any(|(_, it)| matches!(it, Failed { .. } | Rejected { .. }));
    let awaited = judged().filter(|(host, state)| match state {
        Busy(_) => true,
        Silent if is_early => true,
        WentOffline => !has_failed,
        Offline | Silent => !has_failed && expected.testers.contains(&host.to_string()),
        _ => false,
    });
    awaited.map(|(host, _)| host.as_str()).collect()
}

/// Whether the deploy `id` has failed. Each of the testers must have converged. A host that has
/// converged on an older deploy shows that somebody has rolled this one back.
pub(super) fn has_failed(id: u64, states: &HostStates, expected: &Expectation) -> bool {
    states.iter().any(|(host, state)| match state {
        HostState::Converged(runs, _) => *runs < Some(id),
        state if expected.excuses(host, state) => false,
        state => state.is_bad() || expected.testers.contains(&host.to_string()),
    })
}

/// Whether a failed step may roll the deploy `id` back, without undoing the work of somebody else.
pub(super) fn may_undo(id: u64, deploys: &Deploys) -> bool {
    deploys.newest().is_some_and(|(newest, _)| newest == id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_exchange::deploys::RolledBack;
    use quorate_exchange::deploys::progress::{HostState, KnownHost};

    /// The letter stands for the user's files, and the digit for the sealed data. `-` marks a
    /// rollback, and `@` a deploy for h1 only.
    fn record(text: &str) -> DeployRecord {
        DeployRecord {
            files_sha256: Some(text[..1].to_owned()),
            rolled_back: text
                .contains('-')
                .then(|| RolledBack { by: "ann".into(), ..RolledBack::default() }),
            on: text.contains('@').then(|| vec!["h1".to_owned()]),
            ..DeployRecord::new(&text[..2], 0, 0, "", 0)
        }
    }

    fn deploys(history: &str) -> Deploys {
        Deploys::default().with((1..).zip(history.split(' ').map(record)))
    }

    fn name(number: usize) -> HostName {
        HostName::parse(&format!("h{number}")).unwrap()
    }

    #[test]
    fn last_deploy_of_the_same_files_decides_about_a_refusal() {
        let refused = |id| Err(Refused::RolledBack { id, by: "ann".into() });
        for (history, new, again, expected) in [
            ("a1 b1-", "b1", false, refused(2)),
            ("a1 b1-", "b1", true, Ok(Submission::Store)),
            ("a1 b1-", "b2", false, refused(2)),
            ("a1 b1- c1", "b1", false, refused(2)),
            ("a1 b1- b1 c1", "b1", false, Ok(Submission::Store)),
            ("b1 c1 b1-", "b1", false, refused(3)),
            ("a1 a2-", "a2", false, Ok(Submission::Store)),
            ("a1 b1- a1- c1- d1", "a1", false, Ok(Submission::Store)),
            ("a1 b1@ b2-", "b2", false, refused(3)),
            ("a1 b1-", "a1", false, Ok(Submission::Nothing(1))),
        ] {
            let found =
                submission(&record(new), (again, None), &deploys(history), &KnownHosts::new());
            assert_eq!(found, expected, "{new} after {history}");
        }
    }

    #[test]
    fn step_waits_for_an_absent_agent_and_fails_without_it() {
        use HostState::{Busy, Converged, Failed, Offline, Silent, WentOffline};
        let done = || Converged(Some(2), None);
        for (tester, other, waits_for, fails) in [
            (done(), Offline, "", false),
            (done(), Silent, "", false),
            (done(), WentOffline, "h2", true),
            (Offline, done(), "h1", true),
            (Silent, Busy(None), "h1 h2", true),
            (WentOffline, Failed { count: 1, names: Vec::new() }, "", true),
            (done(), Converged(Some(1), None), "", true),
        ] {
            let states = HostStates::from([(name(1), tester), (name(2), other)]);
            let expected = Expectation { testers: vec!["h1".to_owned()], ..Expectation::default() };
            assert_eq!(awaited(&states, &expected, false).join(" "), waits_for, "{states:?}");
            assert_eq!(has_failed(2, &states, &expected), fails, "{states:?}");
        }
    }

    #[test]
    fn step_passes_only_the_failures_from_before() {
        let names = |letters: &str| Vec::from_iter(letters.chars().map(String::from));
        let old = OldFailures { names: names("abcdefghij"), count: 12 };
        let expected =
            Expectation { old_failures: [(name(1), old)].into(), ..Expectation::default() };
        for (host, letters, count, fails) in [
            (1, "a", 1, false),
            (1, "az", 2, true),
            (2, "a", 1, true),
            (1, "abcdefghij", 12, false),
            (1, "abcdefghij", 13, true),
        ] {
            let states = [(name(host), HostState::Failed { count, names: names(letters) })].into();
            assert_eq!(has_failed(2, &states, &expected), fails, "{states:?}");
        }
    }

    #[test]
    fn time_limit_stands_still_for_a_rule_but_not_for_ever() {
        let seconds = Duration::from_secs;
        let mut limit = TimeLimit::new(seconds(5));
        for (now, waits, left) in
            [(1, true, Some(4)), (11, false, Some(4)), (13, true, Some(2)), (26, true, None)]
        {
            assert_eq!(limit.left(seconds(now), waits.then_some(seconds(10))), left.map(seconds));
        }
    }

    #[test]
    fn steps_respect_lost_hosts_and_the_work_of_others() {
        let offline = |number| KnownHosts::from([(name(number), KnownHost::default())]);
        for (begun, host, is_lost) in [("a1@", 1, true), ("a1@", 2, false), ("a1", 1, false)] {
            assert_eq!(lost_host(&record(begun), &offline(host)).is_some(), is_lost, "{begun}");
        }
        for (history, may) in [("a1 b1", true), ("a1 b1-", false), ("a1 b1 c1", false)] {
            assert_eq!(may_undo(2, &deploys(history)), may, "{history}");
        }
    }
}
