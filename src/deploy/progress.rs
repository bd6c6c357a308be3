//! Describes how far each host has got in applying its deploy.

use std::collections::BTreeMap;

use super::choice::Deploys;
use crate::exchange::convergence::{ConvergenceRecord, RejectedDeploy, WHY_MAX};
use crate::ident::{HostName, counted, shown, shown_up_to};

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
        let deploy = self.record.as_ref().map(|record| record.deploy.as_ref());
        deploy.is_none_or(|deploy| deploy.is_some_and(|deploy| deploy.follows))
    }

    /// Whether the host is online and has reported that it gets its graph file from deploys.
    pub fn is_reporting(&self) -> bool {
        self.online && self.record.is_some() && self.follows()
    }

    /// The deploy that the host has rejected.
    pub fn rejects(&self) -> Option<u64> {
        Some(self.record.as_ref()?.deploy.as_ref()?.rejected.as_ref()?.id)
    }

    /// The deploy that the host runs.
    pub fn runs(&self) -> Option<u64> {
        self.record.as_ref()?.deploy_id()
    }
}

/// The state of one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HostState {
    /// The host has applied its deploy without any failure.
    Converged(Option<u64>),
    /// The host is still applying its deploy, or its graph may still change. For example, suppose
    /// h1 and h2 have finished, but h1 sees an export that h2 does not see yet. That export may
    /// still change a graph, so all finished hosts are reported as busy.
    Busy,
    /// The host runs its deploy, but some resources have failed.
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
    /// The host uses a local graph file instead of deploys.
    OwnFile,
    /// The host's agent is too old to support deploys.
    TooOld,
}

impl HostState {
    /// Determines the state of `host`.
    pub fn of(host: &HostName, known: &KnownHost, deploys: &Deploys) -> HostState {
        let wanted = deploys.of_host(host).map(|(id, _)| id);
        let Some(record) = &known.record else {
            return if known.online { HostState::Silent } else { HostState::Offline };
        };
        let Some(deploy) = &record.deploy else { return HostState::TooOld };
        match &deploy.rejected {
            _ if !deploy.follows => HostState::OwnFile,
            _ if !known.online => HostState::Offline,
            Some(RejectedDeploy { id, why }) if Some(*id) == wanted => {
                HostState::Rejected { why: why.clone(), keeps: deploy.id }
            }
            _ if deploy.id > wanted && deploy.id.is_some_and(|id| !deploys.is_known(id)) => {
                HostState::Kept(deploy.id.unwrap_or_default())
            }
            _ if deploy.id != wanted || !record.converged => HostState::Busy,
            // The host wrote this report before the latest rollback, so it may still be running the
            // rolled-back deploy.
            _ if deploy.rolled_back < deploys.newest_rolled_back(host) => HostState::Busy,
            _ if deploy.failures > 0 => {
                HostState::Failed { count: deploy.failures, names: deploy.failed.clone() }
            }
            _ => HostState::Converged(wanted),
        }
    }

    /// Whether the host needs the attention of a person.
    pub fn is_bad(&self) -> bool {
        use HostState::{Busy, Failed, Kept, Rejected, WentOffline};
        matches!(self, Busy | Failed { .. } | Rejected { .. } | Kept(_) | WentOffline)
    }

    /// Whether the host has finished with its deploy, with or without success.
    fn is_done(&self) -> bool {
        matches!(self, HostState::Converged(_) | HostState::Failed { .. })
    }

    /// The name of the state in JSON.
    pub fn word(&self) -> &'static str {
        match self {
            HostState::Converged(_) => "converged",
            HostState::Busy => "busy",
            HostState::Failed { .. } => "failed",
            HostState::Rejected { .. } => "rejected",
            HostState::Kept(_) => "kept",
            HostState::Silent => "silent",
            HostState::Offline => "offline",
            HostState::WentOffline => "went-offline",
            HostState::OwnFile => "own-file",
            HostState::TooOld => "too-old",
        }
    }

    /// Describes the state for users. The parameter `newest` is the number of the newest deploy. If
    /// the host has converged on that deploy, the text omits the number.
    pub fn text(&self, newest: Option<u64>) -> String {
        match self {
            HostState::Converged(None) if newest.is_some() => {
                "converged; this host has no deploy".to_owned()
            }
            HostState::Converged(Some(id)) if newest != Some(*id) => {
                format!("converged on deploy {id}")
            }
            HostState::Converged(_) => "converged".to_owned(),
            HostState::Busy => "not ready yet".to_owned(),
            HostState::Failed { count, names } => {
                let names: Vec<String> = names.iter().take(3).map(|name| shown(name)).collect();
                let named = match names.len() {
                    0 => String::new(),
                    _ => format!(": {}", names.join(", ")),
                };
                let what = counted(*count, "resource");
                let more = if *count > names.len() { " or blocked" } else { "" };
                format!("{what} failed{more}{named}; run `quorate status` on that host")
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
                "has not reported anything; its agent has just started, or runs with --noop"
                    .to_owned()
            }
            HostState::Offline => "offline".to_owned(),
            HostState::WentOffline => "went offline during the deploy".to_owned(),
            HostState::OwnFile => "runs its own graph file".to_owned(),
            HostState::TooOld => "needs a newer quorate to run deploys".to_owned(),
        }
    }
}

/// Returns the states of all hosts.
///
/// All hosts that have finished their deploy should see the same exports. If they do not, an export
/// is still on its way, and may yet change the graph of a host. All finished hosts are then
/// reported as [`HostState::Busy`].
pub fn states(
    hosts: &BTreeMap<HostName, KnownHost>,
    deploys: &Deploys,
) -> BTreeMap<HostName, HostState> {
    let mut states: BTreeMap<HostName, HostState> = hosts
        .iter()
        .map(|(name, known)| (name.clone(), HostState::of(name, known, deploys)))
        .collect();
    let is_done = |name: &HostName| states.get(name).is_some_and(HostState::is_done);
    let done = hosts.iter().filter(|(name, _)| is_done(name));
    let mut seen = done.filter_map(|(_, known)| known.record.as_ref()).map(|one| &one.exports);
    let first = seen.next();
    if seen.any(|exports| Some(exports) != first) {
        let done = states.values_mut().filter(|state| state.is_done());
        done.for_each(|state| *state = HostState::Busy);
    }
    states
}

/// Like [`states`], but also detects [`HostState::WentOffline`]. The parameter `before` is an
/// earlier snapshot of `hosts`.
pub fn states_since(
    before: &BTreeMap<HostName, KnownHost>,
    hosts: &BTreeMap<HostName, KnownHost>,
    deploys: &Deploys,
) -> BTreeMap<HostName, HostState> {
    let mut states = states(hosts, deploys);
    for (host, state) in &mut states {
        let is_absent = matches!(state, HostState::Offline | HostState::Silent);
        if is_absent && before.get(host).is_some_and(KnownHost::is_reporting) {
            *state = HostState::WentOffline;
        }
    }
    states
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deploy::{DeployRecord, key};
    use crate::exchange::convergence::DeployStatus;
    use crate::store::Entry;

    fn deploys(count: u64) -> Deploys {
        let entry = |id| Entry {
            key: key(id),
            value: DeployRecord::new("ab", 1, 1, "ann@h1", 1).encode(),
            revision: 1,
            lease: None,
        };
        Deploys::new(&(1..=count).map(entry).collect::<Vec<_>>())
    }

    fn known(online: bool, deploy: Option<DeployStatus>) -> KnownHost {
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
            (true, Some(runs(2)), "converged"),
            (true, Some(runs(1)), "not ready yet"),
            (false, Some(runs(2)), "offline"),
            (
                true,
                Some(DeployStatus { rejected, ..runs(1) }),
                "rejected, keeps deploy 1: site.yaml:12:3: unknown kind `pkg`",
            ),
            (
                true,
                Some(DeployStatus { failed, failures: 1, ..runs(2) }),
                "1 resource failed: file[/a]; run `quorate status` on that host",
            ),
            (
                true,
                Some(runs(3)),
                "still runs deploy 3, which is no longer in the store; deploy again, or run \
                 `quorate collect accept --store` on the host to discard that deploy",
            ),
            (true, Some(DeployStatus::default()), "runs its own graph file"),
            (true, None, "needs a newer quorate to run deploys"),
        ] {
            let state = HostState::of(&h1, &known(online, deploy), &two);
            assert_eq!(state.text(Some(2)), wanted);
        }
    }

    #[test]
    fn hosts_with_different_exports_are_not_ready() {
        let runs = DeployStatus { follows: true, id: Some(1), ..DeployStatus::default() };
        let mut late = known(true, Some(runs.clone()));
        late.record.iter_mut().for_each(|record| record.exports = "older".to_owned());
        let hosts = [("h1", known(true, Some(runs))), ("h2", late)];
        let hosts = hosts.map(|(name, known)| (HostName::parse(name).unwrap(), known));
        let states = states(&BTreeMap::from(hosts), &deploys(1));
        assert!(states.values().all(|state| *state == HostState::Busy), "{states:?}");
    }

    #[test]
    fn offline_host_is_bad_only_if_it_was_online_before() {
        let runs = DeployStatus { follows: true, id: Some(1), ..DeployStatus::default() };
        let h1 = HostName::parse("h1").unwrap();
        let hosts = |online| BTreeMap::from([(h1.clone(), known(online, Some(runs.clone())))]);
        for was_online in [false, true] {
            let states = states_since(&hosts(was_online), &hosts(false), &deploys(2));
            assert_eq!(states[&h1].is_bad(), was_online, "{states:?}");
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
