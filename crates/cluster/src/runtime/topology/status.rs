//! Keeps this host's view of the cluster up to date.
//!
//! If this host is a member, it probes the cluster once a second. A non-member probes a healthy
//! cluster only once a minute, a sick one with growing pauses, and either if a client requests the
//! status. Every host also probes when the cluster changes. A new host waits a few seconds before
//! its first probe. A status request ends that wait. The wait reduces the load on a new cluster:
//! many hosts may start together, and each probe needs a handshake with every member.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::UNLIMITED;
use crate::leader::space;
use crate::member_id::show_id;
use crate::quorum::quorum;
use crate::records::keys;
use crate::runtime::etcd::rpc::{self, Member, PROBE};
use crate::runtime::first_use::FORMS;
use crate::runtime::{Context, fault, now_seconds};
use crate::startup::KEEP_THE_DATA;
use crate::state_folder::Phase;
use crate::topology::last_members;
use crate::topology::status::{
    ClusterView, MemberView, Role, add_records, missing_voters, silent_member, view_of,
};
use quorate_base::store::retry::Backoff;

/// How often to probe the members. Polling is needed because no event reports that a member has
/// stopped.
const LOOK: Duration = Duration::from_secs(1);
/// The interval at which a non-member host probes a healthy cluster. Polling is needed because an
/// external etcd sends no event when its members are replaced.
const SELDOM: Duration = Duration::from_secs(60);
/// The first and the longest pause of a non-member between two probes of a sick cluster. The
/// cluster may only be slow, and a request for the status gets a probe of its own.
const SICK: (Duration, Duration) = (Duration::from_secs(8), Duration::from_secs(32));
/// After a probe, the cluster status is considered up to date for this long.
const MOMENT: Duration = Duration::from_millis(200);
/// The number of probes after which the agent treats this host as removed. The host must be missing
/// from etcd's member list in this many probes in a row. One probe is not enough, because a list
/// may be outdated.
const UNLISTED: u32 = 3;

/// Says how soon the members are probed again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::runtime) enum NextLook {
    /// Nothing is scheduled yet, because the first probe has not finished.
    None,
    /// The next probe starts within a second.
    Soon,
    /// Probing is paused until the controller writes a new decision, a client requests the status,
    /// or a long timeout expires. The `Instant` is the time of the last probe.
    Rests(Instant),
}

impl NextLook {
    /// Whether the status is old enough to need a new probe.
    fn is_old(self) -> bool {
        match self {
            NextLook::None => true,
            NextLook::Soon => false,
            NextLook::Rests(since) => since.elapsed() > MOMENT,
        }
    }
}

/// Keeps the cluster status up to date until this future is dropped.
pub(in crate::runtime) async fn run(agent: Arc<Context>) {
    let mut settled = agent.signals.cluster_confirmed.subscribe();
    if settled.wait_for(|known| *known).await.is_err() {
        return;
    }
    let mut known = agent.folder.remembered_endpoints();
    let mut met = Vec::new();
    if known.is_empty() {
        // The first probe is delayed, and by then all members may be down. Fetch the member list
        // now, so that the status can show the members even in that case.
        met = meet(&agent).await.unwrap_or_default();
        tracing::debug!(members = met.len(), "cluster members found");
        if timeout(FORMS, agent.signals.status_requested.notified()).await.is_err() {
            spare_slow_store(&agent).await;
        }
    }
    let (mut missed, mut members) = (0, None);
    let mut backoff = Backoff::new(SICK.0, SICK.1);
    loop {
        let mut rest = None;
        if let Some(view) = look(&agent, &met).await {
            if view.is_well() {
                backoff = Backoff::new(SICK.0, SICK.1);
            }
            if agent.folder.identity().member.is_none() {
                let now = Instant::now().into_std();
                rest = Some(if view.is_well() { SELDOM } else { backoff.pause(now) });
            }
            if view.quorum {
                let voters = view.voters().flat_map(|voter| voter.client.iter().cloned());
                agent.endpoints.set_voters(voters.collect());
                let seen = last_members::of(&view);
                if agent.folder.identity().member.is_some()
                    && members.as_ref() != Some(&seen)
                    && agent.folder.remember_members(&seen).is_ok()
                {
                    members = Some(seen);
                }
            }
            if agent.status.borrow().role == Role::Voter {
                fault::point("voter");
            }
            missed = if unlisted(&agent, &view).await { missed + 1 } else { 0 };
            if missed >= UNLISTED {
                // Notify the membership state machine that this host was removed from the cluster.
                // Do this after every probe, because the state machine ignores notifications while
                // it starts etcd.
                agent.signals.was_removed.notify_one();
            }
            agent.status.send_if_modified(|status| {
                let new = status.cluster.as_ref() != Some(&view);
                if new {
                    status.cluster = Some(view);
                }
                new
            });
        }
        let urls = worth_remembering(&agent);
        if urls != known && agent.folder.remember_endpoints(&urls).is_ok() {
            known = urls;
        }
        agent.signals.next_probe.send_replace(if rest.is_some() {
            NextLook::Rests(Instant::now())
        } else {
            NextLook::Soon
        });
        if let Some(rest) = rest {
            tokio::time::sleep(MOMENT).await;
            tokio::select! {
                _ = timeout(rest, agent.signals.cluster_changed.notified()) => {
                    spare_slow_store(&agent).await;
                }
                () = agent.signals.status_requested.notified() => {}
            }
        } else {
            tokio::time::sleep(MOMENT).await;
            // A new decision of the controller ends the pause, because the members have changed.
            let changed = agent.signals.cluster_changed.notified();
            drop(timeout(LOOK.saturating_sub(MOMENT), changed).await);
        }
    }
}

/// Puts off the probe of a non-member while the store is slow, unless a client requests the status.
/// The probes of all hosts would otherwise come together, when the store can least afford them.
async fn spare_slow_store(agent: &Context) {
    let start = Instant::now();
    while agent.folder.identity().member.is_none()
        && agent.endpoints.is_slow()
        && start.elapsed() < SELDOM
    {
        if timeout(LOOK, agent.signals.status_requested.notified()).await.is_ok() {
            return;
        }
    }
}

/// Lists the members over the existing connection to the store, since a new connection would cost a
/// handshake.
async fn meet(agent: &Context) -> Option<Vec<Member>> {
    let bound = timeout(PROBE, agent.endpoints.acquire()).await.ok()?;
    rpc::listed(bound.client()).await.map(|(_, members)| members)
}

/// Triggers a new probe of the members whenever the controller writes a new decision.
pub(in crate::runtime) async fn news(agent: Arc<Context>) {
    let mut sight = agent.signals.next_probe.subscribe();
    drop(sight.wait_for(|sight| *sight != NextLook::None).await);
    let (store, news) = (Arc::clone(&agent.store), Arc::clone(&agent.signals.cluster_changed));
    super::notify_on_change(store, keys::decision(), news).await;
}

/// Refreshes an outdated status before a request is answered. If the probe takes too long, the
/// request uses the old status.
pub(in crate::runtime) async fn refresh(agent: &Context) {
    let mut sight = agent.signals.next_probe.subscribe();
    if *agent.signals.cluster_confirmed.borrow() && sight.borrow_and_update().is_old() {
        agent.signals.status_requested.notify_one();
        drop(timeout(PROBE * 2, sight.changed()).await);
    }
}

/// Whether this host was removed from the cluster, although the local etcd has not noticed. This
/// can happen if all other members have changed their addresses. The local etcd then cannot reach
/// them, never learns of its removal, and waits for a leader forever.
///
/// A single voter may return an outdated member list, but at least one voter in any quorum has the
/// current list. So a quorum of voters must confirm the removal.
async fn unlisted(agent: &Context, view: &ClusterView) -> bool {
    let identity = agent.folder.identity();
    let member = matches!(identity.phase, Phase::Member | Phase::Leaving);
    let (Some(own), Some(cluster)) = (identity.member.filter(|_| member), identity.cluster_id)
    else {
        return false;
    };
    let listed = view.members.iter().any(|member| member.id == show_id(own));
    if agent.signals.serving.borrow().is_some() || !view.quorum || listed {
        return false;
    }
    let urls = view.voters().filter_map(|voter| voter.client.first());
    let lists = futures_util::future::join_all(urls.map(|url| agent.rpc.members(url))).await;
    let lists: Vec<Vec<Member>> = lists
        .into_iter()
        .flatten()
        .filter(|(of, _)| *of == cluster)
        .map(|(_, list)| list)
        .collect();
    lists.len() >= quorum(view.voters().count())
        && lists.iter().flatten().all(|member| member.id != own)
}

/// Client URLs to save for the next start: the current endpoints, and the URLs of all known voters.
fn worth_remembering(agent: &Context) -> Vec<String> {
    let mut urls = agent.endpoints.urls();
    if let Some(view) = &agent.status.borrow().cluster {
        let voters = view.members.iter().filter(|m| m.role == Role::Voter);
        urls.extend(voters.flat_map(|m| m.client.iter().cloned()));
    }
    urls.sort();
    urls.dedup();
    urls
}

/// Returns the current state of the cluster. If no member answers, the result lists the last known
/// members as unreachable, with a note that says so. The parameter `met` is the member list that
/// the caller fetched at startup. It serves as the last known list until a probe succeeds.
async fn look(agent: &Context, met: &[Member]) -> Option<ClusterView> {
    let identity = agent.folder.identity();
    let expected = identity.cluster_id?;
    let uuid = identity.cluster_uuid.clone()?;
    let earlier = agent.status.borrow().cluster.clone().unwrap_or_default();
    // An etcd that starts without a quorum answers only on its peer port. So if the previous probe
    // found no quorum, try the peer ports too.
    let lonely = !earlier.quorum;
    let Some(mut members) = list(agent, lonely).await else {
        let known = match earlier.members.is_empty() {
            true => met.iter().map(silent_member).collect(),
            false => earlier.members.clone(),
        };
        let silent = |one| MemberView { up: false, answers: false, leader: false, ..one };
        let members = known.into_iter().map(silent).collect();
        let why = agent.endpoints.obstacle().map(|why| format!(": {why}")).unwrap_or_default();
        let note = lockout(agent).or(Some(format!("no member of the cluster answers{why}")));
        let desired = earlier.desired;
        let mut view = ClusterView { uuid, desired, note, members, ..ClusterView::default() };
        view.remember(&earlier, now_seconds());
        return Some(view);
    };
    let stranger = ask(agent, (expected, lonely), &mut members).await;
    let mut view =
        ClusterView { uuid: uuid.clone(), desired: earlier.desired, ..view_of(&members) };
    view.remember(&earlier, now_seconds());
    let prefixes = [keys::size(), keys::cluster(), keys::controller()];
    if view.quorum
        && let Ok(records) = super::records(&agent.store, &prefixes, UNLIMITED).await
    {
        add_records(&mut view, &records);
    }
    let stranger = stranger.or_else(|| agent.endpoints.foreign());
    let is_member = agent.folder.identity().phase == Phase::Member;
    let other = other_cluster(stranger, &uuid, &view, is_member);
    // Without a quorum, the diagnosis logs the cause.
    if let Some(other) = other.as_ref().filter(|_| view.quorum)
        && !earlier.note.is_some_and(|note| note.starts_with(other))
    {
        tracing::warn!("{other}");
    }
    let problem = lockout(agent).or(other).or_else(|| missing_voters(&view));
    let is_external = identity.token.is_some_and(|token| token.is_empty());
    let space = space::notice(agent.settings.quota, &members, is_external);
    view.note = problem.into_iter().chain(space).reduce(|one, other| format!("{one}; {other}"));
    Some(view)
}

/// Returns this cluster's member list. Asks the local etcd first, then the other members, until one
/// of them answers.
async fn list(agent: &Context, lonely: bool) -> Option<Vec<Member>> {
    let expected = agent.folder.identity().cluster_id?;
    if let Some(members) = super::members(agent, expected).await {
        return Some(members);
    }
    let ours = |(cluster, members)| (cluster == expected).then_some(members);
    for url in agent.listen.peer.iter().filter(|_| lonely && agent.etcd_process().is_some()) {
        if let Some(members) = agent.rpc.members_early(url).await.and_then(ours) {
            return Some(members);
        }
    }
    None
}

/// Asks all members for their status. If an etcd of another cluster answers at a member's URL,
/// returns that URL and the other cluster's ID.
async fn ask(
    agent: &Context,
    (expected, lonely): (u64, bool),
    members: &mut [Member],
) -> Option<(String, u64)> {
    let asked = members.iter().map(|member| {
        let early = member.peer.first().filter(|_| lonely);
        super::member_status(agent, member.id, member.client.first(), early)
    });
    let answers = futures_util::future::join_all(asked).await;
    let mut stranger = None;
    for (member, (url, status)) in
        members.iter_mut().zip(answers).filter_map(|(member, answer)| Some((member, answer?)))
    {
        if status.cluster != expected {
            stranger = stranger.or(Some((url, status.cluster)));
        } else if status.member == member.id {
            member.status = Some(status);
        }
    }
    stranger
}

fn lockout(agent: &Context) -> Option<String> {
    agent.signals.lockout.borrow().as_ref().map(ToString::to_string)
}

/// Returns a note if another cluster answers at a member's URL, or if the store holds the records
/// of another cluster than `ours`. The latter happens when an external etcd is set up again.
fn other_cluster(
    stranger: Option<(String, u64)>,
    ours: &str,
    view: &ClusterView,
    is_member: bool,
) -> Option<String> {
    const REJOIN: &str = "if that cluster has replaced this host's, stop the agent, run `quorate \
        cluster rejoin`, and start it again";
    if let Some((url, stranger)) = stranger {
        let stranger = show_id(stranger);
        let next = if is_member { KEEP_THE_DATA } else { REJOIN };
        return Some(format!("ignoring {url}: it belongs to another cluster ({stranger}; {next})"));
    }
    let theirs = &view.uuid;
    (theirs != ours).then(|| format!("the store now holds another cluster ({theirs}; {REJOIN})"))
}
