//! Describes how far each host has got in applying its deploy.

use std::collections::BTreeMap;
use std::time::Duration;

use super::choice::Deploys;
use super::record::DeployRecord;
use crate::exports::convergence::{
    ConvergenceRecord, DeployStatus, Problem, RejectedDeploy, WHY_MAX,
};
use crate::generation::GENERATION;
use crate::locks::turns::TurnReport;
use quorate_base::ident::{HostName, Lenient, counted, shown, shown_up_to};
use quorate_base::spec::rule::Wait;

/// The maximum number of failed hosts that a record names. Every host reads every record.
const FAILED_HOSTS_MAX: usize = 20;
/// The longest reason to wait that is shown, with its times and its advice.
pub const REASON_MAX: usize = 2 * WHY_MAX;

/// A host's state according to the store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownHost {
    /// Whether the host's agent is running.
    pub online: bool,
    /// The host's last report in the store. The report says whether the host has converged.
    pub record: Option<ConvergenceRecord>,
}

impl KnownHost {
    /// Whether the host gets its graph file from deploys instead of using a local file. Also true
    /// for a host that has not reported yet.
    pub fn follows(&self) -> bool {
        self.status().is_none_or(|status| status.follows)
    }

    /// Whether the host is online and has reported that it gets its graph file from deploys.
    pub fn is_reporting(&self) -> bool {
        self.online && self.record.is_some() && self.follows()
    }

    /// Whether the agent that has last reported from this host is of an earlier generation.
    pub fn is_behind(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.agent_generation < GENERATION)
    }

    /// The deploy that the host has rejected.
    pub fn rejects(&self) -> Option<u64> {
        Some(self.status()?.rejected.as_ref()?.id)
    }

    /// The deploy that the host runs.
    pub fn runs(&self) -> Option<u64> {
        self.record.as_ref()?.deploy_id()
    }

    /// The deploy that the host runs although the store does not have it.
    pub fn lost_deploy(&self, deploys: &Deploys) -> Option<u64> {
        let status = self.status()?;
        status.id.filter(|id| !deploys.has(*id, status.sha256.as_deref()))
    }

    /// The deploy that the host has. This is its assigned deploy, unless the host has rejected that
    /// deploy or keeps one that the store has lost.
    pub fn has(&self, host: &HostName, deploys: &Deploys) -> Option<u64> {
        let wanted = deploys.of_host(host).map(|(id, _)| id);
        let is_rejected = wanted.is_some() && self.rejects() == wanted;
        let keeps = self.lost_deploy(deploys).is_some_and(|id| Some(id) >= wanted);
        if is_rejected || keeps { self.runs() } else { wanted }
    }

    /// What the host has reported about its deploy.
    pub fn status(&self) -> Option<&DeployStatus> {
        Some(&self.record.as_ref()?.deploy)
    }

    /// What the host has reported about its services with a lock.
    pub fn turns(&self) -> Option<&TurnReport> {
        self.record.as_ref()?.turns.as_ref()
    }

    /// See [`ConvergenceRecord::unapplied_exports`].
    pub fn unapplied_exports(&self) -> usize {
        self.record.as_ref().map_or(0, |record| record.unapplied_exports)
    }

    /// If the `wait` of a rule delays a change now: the longest such delay.
    pub fn rule_wait(&self) -> Option<Duration> {
        Some(Duration::from_secs(self.record.as_ref()?.rule_wait?).min(Wait::MAX))
    }

    /// Whether the host has reported its state without a digest of the exports.
    pub fn lacks_digest(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.digest().is_none())
    }

    /// Whether the host ignores the store's exports until an operator accepts the store.
    pub fn distrusts_store(&self) -> bool {
        self.status().is_some_and(|status| status.problem == Some(Problem::Store.into()))
    }
}

/// The state of one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HostState {
    /// The host has applied its deploy without any failure. It may have another problem.
    Converged(Option<u64>, Option<Lenient<Problem>>),
    /// The host is still applying its deploy, or its graph may still change. For example, suppose
    /// h1 and h2 have finished, but h1 sees an export that h2 does not see yet. That export may
    /// still change a graph, so h2 is reported as busy. The text says what the host waits for.
    Busy(Option<String>),
    /// The host cannot go on until a person acts, as the text says. Only the verdict of a rollout
    /// in `quorate_fleet` tells this from [`HostState::Busy`].
    Blocked(String),
    /// The host runs its deploy, but some resources have failed. It may still be running others.
    Failed {
        /// The number of resources that failed or are blocked.
        count: usize,
        /// The names of the first few resources that failed.
        names: Vec<String>,
    },
    /// The host has rejected its assigned deploy.
    Rejected {
        /// The reason.
        why: String,
        /// The deploy that the host still runs instead, if any.
        keeps: Option<u64>,
    },
    /// The host still runs the deploy with this number, although the store no longer has that
    /// deploy.
    Kept(u64),
    /// The host's agent is online, but has not reported its progress yet.
    Silent,
    /// The host's agent is not running.
    Offline,
    /// The host went offline while a deploy command was waiting for it. The deploy may have caused
    /// the outage.
    WentOffline,
    /// The host uses a local graph file instead of deploys. It may have a problem.
    OwnFile(Option<Lenient<Problem>>),
    /// The host keeps its deploy, because a later generation has stored the next one.
    Behind,
}

impl HostState {
    /// Determines the state of `host`.
    pub fn of(host: &HostName, known: &KnownHost, deploys: &Deploys) -> HostState {
        let wanted = deploys.of_host(host).map(|(id, _)| id);
        let Some(record) = &known.record else {
            return if known.online { HostState::Silent } else { HostState::Offline };
        };
        let deploy = &record.deploy;
        let can_read =
            |id: &u64| deploys.get(*id).is_some_and(|one| one.v <= record.agent_generation);
        let kept = known.lost_deploy(deploys).filter(|id| Some(*id) >= wanted);
        let busy = || match known.distrusts_store() {
            true => HostState::Busy(Some(describe(&Problem::Store.into()).to_owned())),
            false => HostState::Busy(deploy.main_wait()),
        };
        match (&deploy.rejected, kept) {
            _ if !deploy.follows && !known.online => {
                HostState::OwnFile(Some(Problem::Offline.into()))
            }
            _ if !deploy.follows => HostState::OwnFile(deploy.problem.clone()),
            _ if !known.online => HostState::Offline,
            _ if wanted.is_some_and(|id| !can_read(&id)) => HostState::Behind,
            (Some(RejectedDeploy { id, why }), _) if Some(*id) == wanted => {
                HostState::Rejected { why: why.clone(), keeps: deploy.id }
            }
            (_, Some(id)) => HostState::Kept(id),
            _ if deploy.id != wanted => busy(),
            // The host wrote this report before the latest rollback, so it may still be running the
            // rolled-back deploy.
            _ if deploy.rolled_back < deploys.newest_rolled_back(host).filter(can_read) => busy(),
            _ if !record.converged && record.final_failures.is_empty() => busy(),
            _ if !record.converged => {
                let names = record.final_failures.clone();
                HostState::Failed { count: names.len(), names }
            }
            _ if deploy.failures > 0 => {
                HostState::Failed { count: deploy.failures, names: deploy.failed.clone() }
            }
            _ => HostState::Converged(wanted, deploy.problem.clone()),
        }
    }

    /// Whether `quorate status` succeeds on the host, and the host runs the graph that it should.
    pub fn is_healthy(&self) -> bool {
        matches!(self, HostState::Converged(_, None) | HostState::OwnFile(None))
    }

    /// Whether the host's assigned deploy has failed on it.
    pub fn has_failed(&self) -> bool {
        use HostState::{Failed, Rejected, WentOffline};
        matches!(self, Failed { .. } | Rejected { .. } | WentOffline)
    }

    /// Whether the host has applied its deploy, and holds undos for an operator.
    pub fn holds_undos(&self) -> bool {
        matches!(self, HostState::Converged(_, Some(problem)) if *problem == Problem::Undo)
    }

    /// Whether the host has done what it can, and the rest needs an operator.
    pub fn awaits_operator(&self) -> bool {
        self.holds_undos()
            || matches!(self, HostState::Converged(_, Some(problem)) if *problem == Problem::Stuck)
    }

    /// Whether the host needs the attention of a person.
    pub fn is_bad(&self) -> bool {
        self.has_failed()
            || matches!(self, HostState::Busy(_) | HostState::Blocked(_) | HostState::Kept(_))
    }

    /// Whether the host has finished with its deploy, with or without success.
    fn is_done(&self) -> bool {
        matches!(self, HostState::Converged(..) | HostState::Failed { .. })
    }

    /// The name of the state in JSON.
    pub fn word(&self) -> &'static str {
        match self {
            HostState::Converged(..) => "converged",
            HostState::Busy(_) => "busy",
            HostState::Blocked(_) => "blocked",
            HostState::Failed { .. } => "failed",
            HostState::Rejected { .. } => "rejected",
            HostState::Kept(_) => "kept",
            HostState::Silent => "silent",
            HostState::Offline => "offline",
            HostState::WentOffline => "went-offline",
            HostState::OwnFile(_) => "own-file",
            HostState::Behind => "too-old",
        }
    }

    /// Describes the state for users. The parameter `newest` is the number of the newest deploy. If
    /// the host has converged on that deploy, the text omits the number.
    pub fn text(&self, newest: Option<u64>) -> String {
        match self {
            HostState::Converged(id, Some(problem)) => {
                let plain = HostState::Converged(*id, None).text(newest);
                format!("{plain}, but {}", describe(problem))
            }
            HostState::Converged(None, None) if newest.is_some() => {
                "converged; this host has no deploy".to_owned()
            }
            HostState::Converged(Some(id), None) if newest != Some(*id) => {
                format!("converged on deploy {id}")
            }
            HostState::Converged(..) => "converged".to_owned(),
            HostState::Busy(None) => "not ready yet".to_owned(),
            HostState::Busy(Some(why)) => {
                format!("not ready yet: {}", shown_up_to(why, REASON_MAX))
            }
            HostState::Blocked(why) => format!("blocked: {}", shown_up_to(why, REASON_MAX)),
            HostState::Failed { count, names } => {
                let names: Vec<String> = names.iter().take(3).map(|name| shown(name)).collect();
                let named = match names.len() {
                    0 => String::new(),
                    _ => format!(": {}", names.join(", ")),
                };
                let what = counted(*count, "resource");
                let more = if *count > names.len() { " or blocked" } else { "" };
                format!("{what} failed{more}{named}; see `quorate events --failed --on all`")
            }
            HostState::Rejected { why, keeps } => {
                let keeps = match keeps {
                    Some(id) => format!("keeps deploy {id}"),
                    None => "manages nothing".to_owned(),
                };
                format!("rejected, {keeps}: {}", shown_up_to(why, WHY_MAX))
            }
            HostState::Kept(id) => format!(
                "still runs deploy {id}, which is no longer in the store; deploy again, or run \
                 `quorate collect accept --store` on the host to discard that deploy"
            ),
            HostState::Silent => {
                "has not reported anything; its agent has just started, or runs with --dry-run"
                    .to_owned()
            }
            HostState::Offline => "offline".to_owned(),
            HostState::WentOffline => "went offline during the deploy".to_owned(),
            HostState::OwnFile(None) => "runs its own graph file".to_owned(),
            HostState::OwnFile(Some(problem)) => {
                format!("runs its own graph file, but {}", describe(problem))
            }
            HostState::Behind => "keeps its deploy, because its agent is too old for the next \
                 one; run `quorate host upgrade`"
                .to_owned(),
        }
    }
}

/// Says what the problem is, and what to do.
pub fn describe(problem: &Lenient<Problem>) -> &'static str {
    match problem.known() {
        Some(Problem::Store) => {
            "it ignores the exports in the replaced store; finish `quorate cluster restore`, or \
             run `quorate collect accept --store` on that host"
        }
        Some(Problem::Stale) => "a part of its site has an error; see `quorate status --on all`",
        Some(Problem::Graph) => "a graph file was rejected; see `quorate status --on all`",
        Some(Problem::Resources) => "a resource failed; see `quorate status --on all`",
        Some(Problem::Exports) => {
            "an export is not applied or not published; see `quorate status --on all`"
        }
        Some(Problem::Undo) => "undos are held; see `quorate undo --on all`",
        Some(Problem::Stuck) => "it waits for an operator; see `quorate status --on all`",
        Some(Problem::Offline) => "it is offline",
        None => "it has a problem; see `quorate status --on all`",
    }
}

/// Returns the states of all hosts. `exports` is the digest of the exports in the store, if known.
///
/// All hosts that have finished their deploy should see the same exports. If they do not, an export
/// is still on its way, and may yet change the graph of a host. The finished hosts that do not see
/// `exports` are then reported as [`HostState::Busy`].
///
/// A host without a digest may have published something that no other host has seen yet. Only
/// `exports` shows that.
pub fn states(
    hosts: &BTreeMap<HostName, KnownHost>,
    deploys: &Deploys,
    exports: Option<&str>,
) -> BTreeMap<HostName, HostState> {
    let mut states: BTreeMap<HostName, HostState> = hosts
        .iter()
        .map(|(name, known)| (name.clone(), HostState::of(name, known, deploys)))
        .collect();
    // A host that distrusts the store has finished only if it neither exports nor collects.
    let seen: Vec<(&HostName, &str)> = (hosts.iter())
        .filter(|(name, known)| states[*name].is_done() && !known.distrusts_store())
        .filter_map(|(name, known)| Some((name, known.record.as_ref()?)))
        .filter(|(_, record)| record.converged)
        .filter_map(|(name, record)| Some((name, record.digest()?)))
        .collect();
    let needs_exports = exports.is_some() && hosts.values().any(KnownHost::lacks_digest);
    if needs_exports || seen.windows(2).any(|pair| pair[0].1 != pair[1].1) {
        let why = exports.map(|_| "it has not received the newest exports".to_owned());
        for (name, _) in seen.into_iter().filter(|(_, digest)| Some(*digest) != exports) {
            states.insert(name.clone(), HostState::Busy(why.clone()));
        }
    }
    states
}

/// Like [`states`], but also detects [`HostState::WentOffline`]. The parameter `before` is an
/// earlier snapshot of `hosts`.
pub fn states_since(
    before: &BTreeMap<HostName, KnownHost>,
    hosts: &BTreeMap<HostName, KnownHost>,
    deploys: &Deploys,
    exports: Option<&str>,
) -> BTreeMap<HostName, HostState> {
    let mut states = states(hosts, deploys, exports);
    for (host, state) in &mut states {
        let is_absent = matches!(state, HostState::Offline | HostState::Silent);
        if is_absent && before.get(host).is_some_and(KnownHost::is_reporting) {
            *state = HostState::WentOffline;
        }
    }
    states
}

/// The records that `states` make out of date, with their failed and recovered hosts corrected.
pub fn outcomes(
    states: &BTreeMap<HostName, HostState>,
    deploys: &Deploys,
) -> BTreeMap<u64, DeployRecord> {
    let mut records = BTreeMap::new();
    for (host, state) in states {
        let Some((id, record)) = deploys.of_host(host) else { continue };
        let record = records.entry(id).or_insert_with(|| record.clone());
        if state.has_failed() {
            record.recovered.remove(host.as_str());
            if record.failed.len() < FAILED_HOSTS_MAX {
                record.failed.insert(host.to_string());
            }
        } else if matches!(state, HostState::Converged(Some(runs), _) if *runs == id)
            && record.failed.contains(host.as_str())
        {
            record.recovered.insert(host.to_string());
        }
    }
    records.retain(|id, record| deploys.get(*id) != Some(record));
    records
}

/// Groups (host, text) rows by their text. Each group becomes one row that lists all its hosts. The
/// rows keep the order in which each text first appears.
pub fn grouped(rows: impl IntoIterator<Item = (String, String)>) -> Vec<(String, String)> {
    let mut groups: Vec<(String, String)> = Vec::new();
    let mut places: BTreeMap<String, usize> = BTreeMap::new();
    for (host, text) in rows {
        match places.get(&text).and_then(|at| groups.get_mut(*at)) {
            Some((hosts, _)) => {
                hosts.push(' ');
                hosts.push_str(&host);
            }
            None => {
                places.insert(text.clone(), groups.len());
                groups.push((host, text));
            }
        }
    }
    groups
}

pub type KnownHosts = BTreeMap<HostName, KnownHost>;

pub type HostStates = BTreeMap<HostName, HostState>;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deploys::key;
    use quorate_base::store::Entry;

    fn deploys(count: u64) -> Deploys {
        let entry = |id| Entry {
            key: key(id),
            value: DeployRecord::new("ab", 1, 1, "ann@h1", 1).encode(),
            revision: 1,
            lease: None,
        };
        Deploys::new(&(1..=count).map(entry).collect::<Vec<_>>())
    }

    fn known(online: bool, deploy: DeployStatus) -> KnownHost {
        let mut record = ConvergenceRecord::new(1, "e", true);
        record.deploy = deploy;
        KnownHost { online, record: Some(record) }
    }

    #[test]
    fn state_names_what_a_host_needs() {
        let (h1, two) = (HostName::parse("h1").unwrap(), deploys(2));
        let runs = |id| DeployStatus { follows: true, id: Some(id), ..DeployStatus::default() };
        let rejected = Some(RejectedDeploy::new(2, "site.yaml:12:3: unknown kind `pkg`"));
        let failed = vec!["file[/a]".to_owned()];
        for (online, deploy, wanted) in [
            (true, runs(2), "converged"),
            (true, runs(1), "not ready yet"),
            (false, runs(2), "offline"),
            (
                true,
                DeployStatus { rejected, ..runs(1) },
                "rejected, keeps deploy 1: site.yaml:12:3: unknown kind `pkg`",
            ),
            (
                true,
                DeployStatus { failed, failures: 1, ..runs(2) },
                "1 resource failed: file[/a]; see `quorate events --failed --on all`",
            ),
            (
                true,
                runs(3),
                "still runs deploy 3, which is no longer in the store; deploy again, or run \
                 `quorate collect accept --store` on the host to discard that deploy",
            ),
            (
                true,
                DeployStatus { sha256: Some("other".to_owned()), ..runs(2) },
                "still runs deploy 2, which is no longer in the store; deploy again, or run \
                 `quorate collect accept --store` on the host to discard that deploy",
            ),
            (
                true,
                DeployStatus { waits: Some("exec[a\x1b] is running".to_owned()), ..runs(1) },
                "not ready yet: exec[a\u{fffd}] is running",
            ),
            (
                true,
                DeployStatus { problem: Some(Problem::Exports.into()), ..runs(2) },
                "converged, but an export is not applied or not published; see `quorate status \
                 --on all`",
            ),
            (false, DeployStatus::default(), "runs its own graph file, but it is offline"),
            (true, DeployStatus::default(), "runs its own graph file"),
        ] {
            let state = HostState::of(&h1, &known(online, deploy), &two);
            assert_eq!(state.text(Some(2)), wanted);
        }
    }

    #[test]
    fn host_that_is_behind_is_not_awaited_for_a_later_deploy() {
        let h1 = HostName::parse("h1").unwrap();
        let report = br#"{"v":1,"generation":1,"exports":"e","converged":true,
            "deploy":{"follows":true,"id":1}}"#;
        let host = KnownHost { online: true, record: ConvergenceRecord::decode(report) };
        assert!(host.is_behind());

        let second = DeployRecord::new("cd", 1, 1, "ann@h1", 2);
        let first = DeployRecord { v: 1, ..second.clone() };
        let all = Deploys::default().with([(1, first), (2, second.clone())]);
        assert_eq!(HostState::of(&h1, &host, &all).word(), "too-old");

        let rolled_back = DeployRecord { rolled_back: Some(Default::default()), ..second };
        let all = all.with([(2, rolled_back)]);
        assert_eq!(HostState::of(&h1, &host, &all), HostState::Converged(Some(1), None));
    }

    #[test]
    fn hosts_with_different_exports_are_not_ready() {
        let runs = DeployStatus { follows: true, id: Some(1), ..DeployStatus::default() };
        let mut late = known(true, runs.clone());
        late.record.iter_mut().for_each(|record| record.exports = "older".to_owned());
        let hosts = [("h1", known(true, runs)), ("h2", late)];
        let hosts = hosts.map(|(name, known)| (HostName::parse(name).unwrap(), known));
        let words = |hosts: &BTreeMap<_, _>, exports| -> Vec<&str> {
            states(hosts, &deploys(1), exports).values().map(HostState::word).collect()
        };
        let mut hosts = BTreeMap::from(hosts);
        assert_eq!(words(&hosts, None), ["busy", "busy"]);
        assert_eq!(words(&hosts, Some("e")), ["converged", "busy"]);
        let late = hosts.values_mut().last().and_then(|host| host.record.as_mut()).unwrap();
        late.deploy.problem = Some(Problem::Store.into());
        assert_eq!(words(&hosts, None), ["converged", "converged"], "h2 needs no exports");
    }

    #[test]
    fn collector_waits_for_a_host_that_has_no_digest() {
        let runs = DeployStatus { follows: true, id: Some(1), ..DeployStatus::default() };
        let record = ConvergenceRecord::without_digest(1, true).with_deploy(runs.clone());
        let exporter = KnownHost { online: true, record: Some(record) };
        let hosts = [("h1", known(true, runs)), ("h2", exporter)];
        let hosts = BTreeMap::from(hosts.map(|(name, it)| (HostName::parse(name).unwrap(), it)));
        let words = |exports| -> Vec<&str> {
            states(&hosts, &deploys(1), Some(exports)).values().map(HostState::word).collect()
        };
        assert_eq!(words("newer"), ["busy", "converged"]);
        assert_eq!(words("e"), ["converged", "converged"]);
    }

    #[test]
    fn offline_host_is_bad_only_if_it_was_online_before() {
        let runs = DeployStatus { follows: true, id: Some(1), ..DeployStatus::default() };
        let h1 = HostName::parse("h1").unwrap();
        let hosts = |online| BTreeMap::from([(h1.clone(), known(online, runs.clone()))]);
        for was_online in [false, true] {
            let states = states_since(&hosts(was_online), &hosts(false), &deploys(2), None);
            assert_eq!(states[&h1].is_bad(), was_online, "{states:?}");
        }
    }

    #[test]
    fn record_follows_a_host_that_fails_and_recovers() {
        let mut all = deploys(1);
        for (state, failed, recovered) in [
            (HostState::Converged(Some(1), None), 0, 0),
            (HostState::WentOffline, 1, 0),
            (HostState::Busy(None), 1, 0),
            (HostState::Converged(Some(1), None), 1, 1),
            (HostState::WentOffline, 1, 0),
        ] {
            all = all.with(outcomes(&[(HostName::parse("h1").unwrap(), state)].into(), &all));
            let record = all.get(1).unwrap();
            assert_eq!((record.failed.len(), record.recovered.len()), (failed, recovered));
        }
    }

    #[test]
    fn hosts_with_the_same_text_share_a_line() {
        let rows = [("h1", "a"), ("h2", "b"), ("h3", "a")];
        let rows = rows.map(|(host, text)| (host.to_owned(), text.to_owned()));
        let wanted = [("h1 h3", "a"), ("h2", "b")];
        assert_eq!(grouped(rows), wanted.map(|(host, text)| (host.to_owned(), text.to_owned())));
    }
}
