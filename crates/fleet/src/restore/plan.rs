//! Decides what a restore has to do, from the snapshot and from what the servers report. Nothing
//! else records its progress, so anybody can finish an interrupted restore from any machine.
//!
//! The UUID of the restored cluster ends in the hash of its snapshot, so each server shows whether
//! it has been restored. A progress file could be lost, or disagree with the servers.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use quorate_base::ident::listed;
use quorate_cluster::etcd::database::Database;
use quorate_cluster::etcd::flags::Version;
use quorate_cluster::etcd::snapshot::{Origin, mentions};
use quorate_cluster::leader::decide::target;
use quorate_cluster::leader::space::fits;
use quorate_cluster::restore::{NewerFormat, Rehearsed, check_format, quota_mib_for};

/// What a server knows about itself, whether or not its agent runs.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct ServerState {
    pub(super) name: String,
    /// The ID of its state directory.
    pub(super) instance: Option<String>,
    /// The UUID of its cluster.
    pub(super) cluster: Option<String>,
    /// For a bare server, the URL that it would get.
    pub(super) client_urls: Vec<String>,
    /// The voters that it has last known.
    pub(super) voters: Vec<VoterAddress>,
    /// The hosts that it knows to be decommissioned or expelled.
    pub(super) barred_hosts: Vec<String>,
    pub(super) has_quorum: bool,
    /// It is a member, and has the key of the CA.
    pub(super) has_authority: bool,
    /// Its cluster issues its own certificates.
    pub(super) uses_tokens: bool,
    pub(super) is_client: bool,
    /// It has a deploy, or a graph file of its own.
    pub(super) manages_something: bool,
    /// Why the snapshot cannot be restored on it.
    pub(super) obstacle: Option<String>,
    /// The etcd that it has, unless `--etcd` replaces that.
    pub(super) etcd: Option<Version>,
    /// Its `--etcd-quota` in bytes. The program of an older `--package` does not report it, and
    /// knows no rehearsal either.
    pub(super) quota: Option<u64>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct VoterAddress {
    pub(super) url: String,
    pub(super) answers: bool,
}

/// The flags that overrule a check.
#[derive(Clone, Copy, Default)]
pub struct Overrides {
    pub again: bool,
    pub force: bool,
    pub no_rehearsal: bool,
}

/// Why a restore must not begin.
#[derive(Debug, Error, PartialEq, Eq)]
pub(super) enum RestoreRefusal {
    #[error("two of the servers are called {0}; name each host once")]
    SameName(String),
    #[error(
        "the cluster of {0} has no CA of its own, so it gives no tokens; run `quorate cluster \
         snapshot restore` on one voter"
    )]
    NoTokens(String),
    #[error(
        "the snapshot knows neither {0} nor its cluster; check the file and the servers, or pass \
         --force"
    )]
    Stranger(String),
    #[error(
        "a voter of the old cluster still runs at {0}; name its server too, or stop its agent; if \
         that is another program, pass --force"
    )]
    VoterRuns(String),
    #[error("{host} was removed, as far as {witness} knows; leave it out, or pass --force")]
    Barred { host: String, witness: String },
    #[error("all these servers are clients; add one that may run etcd")]
    OnlyClients,
    #[error(
        "{0} is in a cluster that was restored from this snapshot; also name a voter of that \
         cluster, or pass --again if none is left"
    )]
    NoRestoredVoter(String),
    #[error("{host}: {why}")]
    Obstacle { host: String, why: String },
    #[error("{host}: {why}: pass --etcd with such a release")]
    Format { host: String, why: NewerFormat },
    #[error(
        "the restored data ({} MiB) would fill the quota of {hosts}, so no host could join; no \
         agent was stopped; set QUORATE_ETCD_QUOTA={} in /etc/default/quorate there, and repeat \
         this command",
        .bytes.div_ceil(1 << 20),
        quota_mib_for(*.bytes)
    )]
    Quota { hosts: String, bytes: u64 },
    #[error(
        "{hosts} cannot join a cluster of etcd {etcd}, which would have only {voters} of {planned} \
         voters; no agent was stopped; give all servers the same etcd with --etcd, or pass --force"
    )]
    MixedVersions { hosts: String, etcd: Version, voters: usize, planned: usize },
}

/// The steps that are left. The numbers are positions in the list of servers.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct RestorePlan {
    /// The server that gets the data, or has it.
    pub(super) first: usize,
    /// The UUID of the restored cluster, if it exists already.
    pub(super) restored: Option<String>,
    pub(super) rehearses: bool,
    pub(super) stop: Vec<usize>,
    pub(super) start: Vec<usize>,
    pub(super) join: Vec<usize>,
    /// The servers that have nothing to lose.
    pub(super) new: Vec<usize>,
    /// The URLs of old voters that the restore cannot stop.
    pub(super) absent_voters: BTreeSet<String>,
}

impl RestorePlan {
    pub(super) fn new(
        snapshot: &[u8],
        servers: &[ServerState],
        overrides: Overrides,
    ) -> Result<RestorePlan, RestoreRefusal> {
        check_each(servers)?;
        let origin = Origin::of(snapshot);
        let is_restored = |server: &ServerState| {
            origin.zip(server.cluster.as_ref()).is_some_and(|(origin, id)| origin.has_created(id))
        };

        let mut plan = RestorePlan::default();
        let related = related_clusters(snapshot, servers);
        for (at, server) in servers.iter().enumerate() {
            if is_restored(server) || server.cluster.as_ref().is_some_and(|id| related.contains(id))
            {
                continue;
            }
            if !server.manages_something && server.voters.len() <= 1 {
                plan.new.push(at);
            } else if server.cluster.is_some() && !overrides.force {
                return Err(RestoreRefusal::Stranger(server.name.clone()));
            }
        }

        if !overrides.again
            && let Some(host) = servers.iter().find(|it| is_restored(it))
        {
            let voter = servers.iter().position(|it| is_restored(it) && it.has_authority);
            plan.first = voter.ok_or_else(|| RestoreRefusal::NoRestoredVoter(host.name.clone()))?;
            plan.restored.clone_from(&servers[plan.first].cluster);
        } else {
            plan.first = choose_first(servers, &plan.new)?;
            plan.absent_voters = absent_voters(servers, overrides)?;

            let first = &servers[plan.first];
            plan.rehearses = !overrides.no_rehearsal && first.quota.is_some();
            check_etcd(snapshot, first, first.etcd)?;
        }

        plan.add_steps(servers);
        if !overrides.force {
            plan.check_lockouts(servers)?;
        }
        Ok(plan)
    }

    /// The restored store can lack a lockout, and a new voter would get the key of the CA.
    fn check_lockouts(&self, servers: &[ServerState]) -> Result<(), RestoreRefusal> {
        for at in self.start.iter().chain(&self.join) {
            let host = servers[*at].name.clone();
            let knows =
                |other: &&ServerState| other.name != host && other.barred_hosts.contains(&host);
            if let Some(witness) = servers.iter().find(knows) {
                return Err(RestoreRefusal::Barred { witness: witness.name.clone(), host });
            }
        }
        Ok(())
    }

    fn add_steps(&mut self, servers: &[ServerState]) {
        for (at, server) in servers.iter().enumerate() {
            let is_in = self.restored.is_some() && server.cluster == self.restored;
            if is_in && server.has_quorum {
                continue;
            }
            // A client cannot revive a cluster, so it goes on repairing its host until it joins.
            if !is_in && server.cluster.is_some() && !server.is_client {
                self.stop.push(at);
            }
            if is_in || at == self.first {
                self.start.push(at);
            }
            if at != self.first {
                self.join.push(at);
            }
        }
    }

    /// Describes the steps. The list is empty if all servers run in the restored cluster.
    pub(super) fn describe(&self, servers: &[ServerState]) -> Vec<String> {
        let names = |positions: &[usize]| listed(positions.iter().map(|at| &servers[*at].name));
        let mut steps = Vec::new();
        if self.rehearses {
            steps.push(format!("rehearse the restore on {}, with a copy", names(&[self.first])));
        }
        if !self.stop.is_empty() {
            steps.push(format!("stop the agent on {}", names(&self.stop)));
        }
        if self.restored.is_none() {
            let first = &servers[self.first];
            let authority = if first.has_authority && !self.new.contains(&self.first) {
                "which keeps the CA"
            } else {
                "with a new CA"
            };
            steps.push(format!("restore the snapshot on {}, {authority}", first.name));
        } else if !self.start.is_empty() {
            steps.push(format!("start the agent on {}", names(&self.start)));
        }
        if !self.join.is_empty() {
            steps.push(format!("bring {} into the restored cluster", names(&self.join)));
        }
        if !self.new.is_empty() {
            steps.push(format!("apply that cluster's newest deploy on {}", names(&self.new)));
        }
        if !steps.is_empty() {
            steps.push("show what the old hosts would go back to, and ask again".to_owned());
        }
        steps
    }
}

/// Fails if the etcd of the server that gets the data is known to be too old for the snapshot.
pub(super) fn check_etcd(
    snapshot: &[u8],
    server: &ServerState,
    etcd: Option<Version>,
) -> Result<(), RestoreRefusal> {
    let Some((database, etcd)) = Database::of(snapshot).zip(etcd) else { return Ok(()) };
    check_format(&database, etcd)
        .map_err(|why| RestoreRefusal::Format { host: server.name.clone(), why })
}

/// Fails if the rehearsal shows that the restored cluster could not get its voters.
pub(super) fn check_rehearsal(
    found: &Rehearsed,
    servers: &[ServerState],
    overrides: Overrides,
) -> Result<(), RestoreRefusal> {
    let candidates: Vec<&ServerState> = servers.iter().filter(|it| !it.is_client).collect();
    let bytes = found.restored_bytes;
    let mut full = candidates.clone();
    full.retain(|server| server.quota.is_some_and(|quota| !fits(bytes, quota)));
    if !full.is_empty() {
        return Err(RestoreRefusal::Quota { hosts: listed(full.iter().map(|it| &it.name)), bytes });
    }

    let Some(etcd) = Version::parse(&found.restored_by) else { return Ok(()) };
    let mut misfits = Vec::new();
    for server in &candidates {
        if let Some(version) = server.etcd.filter(|version| !version.may_join(etcd)) {
            misfits.push(format!("{} (etcd {version})", server.name));
        }
    }
    let planned = target(candidates.len(), found.desired, found.allow_even);
    let voters = target(candidates.len() - misfits.len(), found.desired, found.allow_even);
    if voters < planned && !overrides.force {
        let hosts = listed(&misfits);
        return Err(RestoreRefusal::MixedVersions { hosts, etcd, voters, planned });
    }
    Ok(())
}

fn check_each(servers: &[ServerState]) -> Result<(), RestoreRefusal> {
    let mut names = BTreeSet::new();
    for server in servers {
        if !names.insert(&server.name) {
            return Err(RestoreRefusal::SameName(server.name.clone()));
        }
        if server.cluster.is_some() && !server.uses_tokens {
            return Err(RestoreRefusal::NoTokens(server.name.clone()));
        }
    }
    Ok(())
}

/// The clusters that the snapshot knows by their UUID, or by one of their hosts. A cluster gets a
/// new UUID with each restore, but its hosts keep their IDs.
fn related_clusters<'a>(snapshot: &[u8], servers: &'a [ServerState]) -> BTreeSet<&'a String> {
    let mut related = BTreeSet::new();
    for server in servers {
        if let Some(cluster) = &server.cluster
            && !related.contains(cluster)
            && server.instance.iter().chain([cluster]).any(|id| mentions(snapshot, id))
        {
            related.insert(cluster);
        }
    }
    related
}

/// Prefers an old member, because it has the CA and knows the lockouts since the snapshot. One that
/// was locked out or cut off may have missed some. A server with a new CA comes next, because an
/// interrupted restore has begun there.
fn choose_first(servers: &[ServerState], new: &[usize]) -> Result<usize, RestoreRefusal> {
    let barred: BTreeSet<&String> = servers.iter().flat_map(|it| &it.barred_hosts).collect();
    let candidates = servers.iter().enumerate().filter(|(_, server)| !server.is_client);
    let best = candidates.min_by_key(|(at, server)| {
        let is_old_member = server.has_authority && !new.contains(at);
        let runs_etcd =
            server.voters.iter().any(|it| it.answers && server.client_urls.contains(&it.url));
        let is_barred = barred.contains(&server.name);
        [
            is_barred,
            !is_old_member,
            server.obstacle.is_some(),
            !server.has_authority,
            !server.has_quorum,
            !runs_etcd,
        ]
    });
    let (at, server) = best.ok_or(RestoreRefusal::OnlyClients)?;
    match &server.obstacle {
        Some(why) => Err(RestoreRefusal::Obstacle { host: server.name.clone(), why: why.clone() }),
        None => Ok(at),
    }
}

fn absent_voters(
    servers: &[ServerState],
    overrides: Overrides,
) -> Result<BTreeSet<String>, RestoreRefusal> {
    let named: BTreeSet<&String> = servers.iter().flat_map(|server| &server.client_urls).collect();
    let mut absent = BTreeSet::new();
    for voter in servers.iter().flat_map(|server| &server.voters) {
        if named.contains(&voter.url) {
            continue;
        }
        if voter.answers && !overrides.force {
            return Err(RestoreRefusal::VoterRuns(voter.url.clone()));
        }
        absent.insert(voter.url.clone());
    }
    Ok(absent)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SNAPSHOT: &[u8] = b"old-cluster id-h1 id-h2 id-h3 0123456789abcdef0123456789abcdef";

    fn bare(name: &str) -> ServerState {
        ServerState { name: name.into(), quota: Some(16 << 20), ..ServerState::default() }
    }

    fn voter(name: &str) -> ServerState {
        ServerState {
            instance: Some(format!("id-{name}")),
            cluster: Some("old-cluster".into()),
            client_urls: vec![name.into()],
            voters: ["h1", "h2"].map(|url| VoterAddress { url: url.into(), answers: false }).into(),
            has_quorum: true,
            has_authority: true,
            uses_tokens: true,
            manages_something: true,
            ..bare(name)
        }
    }

    fn client(name: &str) -> ServerState {
        ServerState { is_client: true, has_authority: false, ..voter(name) }
    }

    fn restored(server: ServerState) -> ServerState {
        let uuid = Origin::of(SNAPSHOT).unwrap().stamp(uuid::Uuid::nil());
        ServerState { cluster: Some(uuid.to_string()), ..server }
    }

    fn plan(servers: &[ServerState]) -> Result<RestorePlan, RestoreRefusal> {
        RestorePlan::new(SNAPSHOT, servers, Overrides::default())
    }

    #[test]
    fn old_member_gets_the_data_wherever_it_is_named() {
        let servers = [bare("n1"), client("h3"), voter("h1"), voter("h2")];
        let wanted = [
            "rehearse the restore on h1, with a copy",
            "stop the agent on h1 and h2",
            "restore the snapshot on h1, which keeps the CA",
            "bring n1, h3 and h2 into the restored cluster",
            "apply that cluster's newest deploy on n1",
            "show what the old hosts would go back to, and ask again",
        ];
        assert_eq!(plan(&servers).unwrap().describe(&servers), wanted);
    }

    #[test]
    fn interrupted_restore_keeps_the_restored_data() {
        let first = ServerState { has_quorum: false, ..restored(voter("h2")) };
        let wanted = RestorePlan {
            first: 1,
            restored: first.cluster.clone(),
            stop: vec![0],
            start: vec![1],
            join: vec![0],
            ..RestorePlan::default()
        };
        assert_eq!(plan(&[voter("h1"), first]), Ok(wanted));
    }

    #[test]
    fn finished_restore_is_only_repeated_with_again() {
        let servers = [restored(voter("n1")), restored(client("n2"))];
        assert_eq!(plan(&servers).unwrap().describe(&servers), [""; 0]);

        let again = Overrides { again: true, ..Overrides::default() };
        assert_eq!(RestorePlan::new(SNAPSHOT, &servers, again).unwrap().restored, None);
    }

    #[test]
    fn restored_client_alone_creates_no_second_cluster() {
        let refusal = RestoreRefusal::NoRestoredVoter("h3".into());
        assert_eq!(plan(&[restored(client("h3")), voter("h2")]), Err(refusal));
    }

    #[test]
    fn host_of_an_unrelated_cluster_is_refused() {
        let moved = |name| ServerState { cluster: Some("later".into()), ..voter(name) };
        assert_eq!(plan(&[voter("h1"), moved("s1")]), Err(RestoreRefusal::Stranger("s1".into())));
        assert_eq!(plan(&[moved("h1"), moved("s1")]).unwrap().join, [1]);
    }

    #[test]
    fn unnamed_voter_stops_the_restore_only_while_it_runs() {
        let mut servers = [voter("h1")];
        assert_eq!(plan(&servers).unwrap().absent_voters, ["h2".to_owned()].into());

        servers[0].voters[1].answers = true;
        assert_eq!(plan(&servers), Err(RestoreRefusal::VoterRuns("h2".into())));
    }

    #[test]
    fn expelled_voter_does_not_get_the_data() {
        let witness = ServerState { barred_hosts: vec!["h1".into()], ..voter("h2") };
        let servers = [voter("h1"), witness];
        let refusal = RestoreRefusal::Barred { host: "h1".into(), witness: "h2".into() };
        assert_eq!(plan(&servers), Err(refusal));

        let force = Overrides { force: true, ..Overrides::default() };
        assert_eq!(RestorePlan::new(SNAPSHOT, &servers, force).unwrap().first, 1);
    }

    #[test]
    fn missing_tool_does_not_cost_the_old_authority() {
        let old = ServerState { obstacle: Some("no tool".into()), ..voter("h1") };
        assert_eq!(plan(&[bare("n1"), old]).unwrap_err().to_string(), "h1: no tool");
    }

    fn with_etcd(name: &str, version: &str) -> ServerState {
        ServerState { etcd: Version::parse(version), ..bare(name) }
    }

    fn after_rehearsal(mib: u64, servers: &[ServerState]) -> Result<(), RestoreRefusal> {
        let found = Rehearsed {
            bytes: 99 << 20,
            restored_bytes: mib << 20,
            saved_by: None,
            restored_by: "3.5.30".into(),
            alarms: Vec::new(),
            cluster: "old-cluster".into(),
            desired: 3,
            allow_even: false,
            warnings: Vec::new(),
        };
        check_rehearsal(&found, servers, Overrides::default())
    }

    #[test]
    fn snapshot_of_a_newer_etcd_gets_no_plan() {
        let snapshot = include_bytes!("../../../../tests/compat/snapshot-of-etcd-3.7.db");
        let plan =
            |etcd| RestorePlan::new(snapshot, &[with_etcd("n1", etcd)], Overrides::default());
        assert!(matches!(plan("3.6.14"), Err(RestoreRefusal::Format { .. })));
        assert!(plan("3.7.1").unwrap().rehearses);
    }

    #[test]
    fn restored_data_must_fit_the_quota_of_each_member() {
        let large = ServerState { quota: Some(64 << 20), ..voter("h1") };
        let servers = [large, voter("h2"), client("h3")];
        assert_eq!(after_rehearsal(15, &servers), Ok(()));
        let refusal = RestoreRefusal::Quota { hosts: "h2".into(), bytes: 16 << 20 };
        assert_eq!(after_rehearsal(16, &servers), Err(refusal));
    }

    #[test]
    fn older_etcd_stops_a_restore_only_if_it_costs_a_voter() {
        let servers = [bare("n1"), bare("n2"), with_etcd("n3", "3.4.23"), bare("n4")];
        assert_eq!(after_rehearsal(1, &servers), Ok(()));
        let refusal = after_rehearsal(1, &servers[..3]).unwrap_err().to_string();
        assert!(refusal.starts_with("n3 (etcd 3.4.23) cannot join"), "{refusal}");
    }
}
