//! Runs the shutdown steps that [`crate::leave`] selects, and reports their results. The
//! shutdown is complete only after etcd has exited.
//!
//! An absence that was announced with `quorate cluster away` begins when the agent stops cleanly.
//! If the agent crashes instead, the absence is measured from the announcement.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use nix::sys::signal::Signal;
use tokio::sync::watch;

use super::etcd::process::Exit;
use super::etcd::rpc::{Member, MemberStatus};
use super::membership::outcome_of;
use super::tasks::Tasks;
use super::{Context, Serving, StopMode, leader, topology};
use crate::etcd::log::Class;
use crate::leader::{plan, writes};
use crate::leave::{Command, Event, Leave, LeaveReport, RoleAtLeave};
use crate::membership::after_exit::Cause;
use crate::quorum::quorum;
use crate::records::keys::{self, AwayRecord, LeaveRecord, PerHost};
use crate::state_folder::Phase;
use crate::topology::status::Role;
use quorate_base::deadline::until;
use quorate_base::store::Store;
use quorate_base::task;

/// After a clean stop, a host may be absent for this long before it counts as dead.
const AWAY: Duration = Duration::from_secs(600);

/// The interval for polling the member list, while the last voter waits for another host to take
/// over.
const LOOK: Duration = Duration::from_millis(300);

/// Runs the shutdown steps for this host. The parameter `wish` holds the shutdown mode, such as
/// "stay a member" or "leave the cluster". If `wish` changes to a more urgent mode during the
/// shutdown, the new mode takes effect immediately.
pub(super) async fn run(
    agent: &Arc<Context>,
    mut wish: watch::Receiver<Option<StopMode>>,
    deciding: Tasks,
) {
    let clock = Instant::now();
    let mode = wish.borrow_and_update().unwrap_or(StopMode::Now);
    let child = agent.etcd_process();
    let serving = agent.signals.serving.borrow().clone();
    let standing = RoleAtLeave { child: child.is_some(), member: serving.is_some() };
    let mut deciding = Some(deciding);
    let mut work: Option<BoxFuture<'_, Event>> = None;
    let mut end: Option<BoxFuture<'_, Exit>> =
        child.map(|child| Box::pin(async move { child.wait_for_exit().await }) as _);
    let (mut ladder, mut commands) = Leave::begin(mode, standing, Duration::ZERO);
    loop {
        for command in commands {
            match command {
                Command::Exit => return,
                Command::Tell(what) => {
                    if let (LeaveReport::HandsOn, Some(serving)) = (what, &serving) {
                        task::spawn(remember_heirs(Arc::clone(agent), serving.member));
                    }
                    tell(what);
                }
                Command::Term | Command::Kill => {
                    work = None;
                    let kills = command == Command::Kill;
                    let signal = if kills { Signal::SIGKILL } else { Signal::SIGTERM };
                    agent.etcd_process().into_iter().for_each(|child| child.signal(signal));
                }
                Command::Cease => work = Some(Box::pin(cease(deciding.take()))),
                _ => work = Some(Box::pin(act(agent, serving.clone(), command))),
            }
        }
        let due = ladder.until().map(|until| clock + until);
        let event = tokio::select! {
            biased;
            exit = outcome_of(&mut end) => {
                agent.set_etcd_process(None);
                Event::EtcdExited { removed: exit.cause() == Cause::Logged(Class::Removed) }
            }
            Ok(()) = wish.changed() => {
                Event::Wish(wish.borrow_and_update().unwrap_or(StopMode::Now))
            }
            event = outcome_of(&mut work) => event,
            () = until(due) => Event::Time,
        };
        commands = ladder.step(clock.elapsed(), event);
    }
}

fn tell(what: LeaveReport) {
    match what {
        LeaveReport::Stays => {
            tracing::info!(
                "cannot leave the cluster, because it has no quorum or no other voter; this host \
                 stays a member"
            );
        }
        LeaveReport::HandsOn => {
            tracing::info!(
                "this host is the only voter, so it waits for another host to take over before it \
                 stops; to stop now, press Ctrl-C again or send SIGTERM"
            );
        }
        LeaveReport::Unfinished => {
            tracing::warn!(
                "this host has not finished leaving the cluster; it will finish when the agent \
                 starts again"
            );
        }
        LeaveReport::Left => tracing::info!("left the cluster"),
    }
}

/// Ends these tasks, and returns after they have ended.
async fn cease(tasks: Option<Tasks>) -> Event {
    if let Some(tasks) = tasks {
        tasks.end().await;
    }
    Event::Done
}

/// Runs one shutdown step, such as removing this host's etcd member or releasing the host name.
async fn act(agent: &Context, serving: Option<Serving>, command: Command) -> Event {
    let well = match (command, &serving) {
        (Command::Look, Some(serving)) => return look(agent, serving).await,
        (Command::Prepare, Some(serving)) => prepare(agent, serving).await,
        (Command::Ask, Some(serving)) => ask(agent, serving).await,
        (Command::RemoveSelf, Some(serving)) => remove_self(agent, serving).await,
        (Command::Archive, _) => archive(agent),
        (Command::Note, _) => note_absence(agent).await,
        (Command::HandOver, Some(serving)) => hand_over(agent, serving).await,
        (Command::Revoke, _) => revoke(agent).await,
        _ => false,
    };
    if well { Event::Done } else { Event::Failed }
}

/// Checks whether the other voters can remove this member.
async fn look(agent: &Context, serving: &Serving) -> Event {
    let Some((_, members)) = agent.rpc.members(&agent.own_url).await else { return Event::Failed };
    let voters: Vec<_> = members.iter().filter(|m| !m.learner).collect();
    let alone = voters.len() == 1 && voters.iter().any(|m| m.id == serving.member);
    // The last voter can leave only after another host has become a voter. Simulate the
    // controller's decisions to find out whether a replacement would come.
    if alone
        && let Some(seen) = leader::read_decision_input(agent).await
        && plan::lets_go(&seen, serving.member)
    {
        return Event::Heir;
    }
    let seen = agent.status.borrow().cluster.as_ref().is_some_and(|c| c.quorum);
    // The cached status may be too old to include voters that have just joined. So if the status
    // reports a lost quorum, ask the voters directly.
    let quorum = seen || answering(agent, serving, &voters).await >= quorum(voters.len());
    Event::Seen { alone, quorum }
}

async fn prepare(agent: &Context, serving: &Serving) -> bool {
    agent.set_role(Role::Leaving, None);
    // Store the other members' URLs, so that this host can rejoin even without `--seeds`. The host
    // that created the cluster has no seeds.
    if let Some((_, members)) = agent.rpc.members(&agent.own_url).await {
        remember_others(agent, &members, serving.member);
        // Add the other voters as endpoints, so that the store stays reachable without the local
        // etcd. After the local etcd has exited, the agent still has to release this host's name in
        // the store. If this host created the cluster, the local etcd may be the only endpoint so
        // far.
        let voters = members.iter().filter(|m| !m.learner);
        agent.endpoints.set_voters(voters.flat_map(|m| m.client.iter().cloned()).collect());
    }
    let stored = agent.folder.update(|i| i.phase = Phase::Leaving);
    if let Err(error) = &stored {
        tracing::error!(
            %error,
            "cannot leave the cluster, because writing to the state directory failed; this host \
             stays a member"
        );
    }
    stored.is_ok()
}

/// Stores the client URLs of the other members, if there are any.
fn remember_others(agent: &Context, members: &[Member], own: u64) {
    let others = members.iter().filter(|m| m.id != own);
    let urls: Vec<String> = others.flat_map(|m| m.client.iter().cloned()).collect();
    if !urls.is_empty()
        && let Err(error) = agent.folder.remember_endpoints(&urls)
    {
        tracing::warn!(%error, "cannot save the client URLs of the other members");
    }
}

/// Saves the other members' URLs again and again, for as long as the local etcd runs. The function
/// has to poll, because etcd sends no event when a member joins.
async fn remember_heirs(agent: Arc<Context>, member: u64) {
    while let Some((_, members)) = agent.rpc.members(&agent.own_url).await {
        remember_others(&agent, &members, member);
        tokio::time::sleep(LOOK).await;
    }
}

async fn ask(agent: &Context, serving: &Serving) -> bool {
    let record = LeaveRecord {
        v: keys::VERSION,
        instance: agent.instance.clone(),
        member: serving.member,
        reason: "leave".into(),
        deadline: None,
    };
    let claim = agent.signals.claim.borrow().map(|claim| claim.revision);
    let asked = agent.store.txn(writes::leave(&agent.host, &record, claim)).await;
    asked.is_ok_and(|done| done.applied)
}

fn archive(agent: &Context) -> bool {
    let archived = agent.folder.archive("left");
    let forgotten = agent.folder.update(|i| i.forget_membership());
    let failed = archived.err().or(forgotten.err());
    if let Some(error) = &failed {
        tracing::error!(%error, "left the cluster, but cannot archive the etcd data");
    }
    failed.is_none()
}

/// Releases this host's claim to its name, if it holds one. If the store does not answer, the claim
/// ends when its lease expires.
async fn revoke(agent: &Context) -> bool {
    let claim = *agent.signals.claim.borrow();
    match claim {
        Some(claim) => agent.store.revoke(claim.lease).await.is_ok(),
        None => true,
    }
}

/// Asks another member to remove this member, but only if the remaining voters have a quorum. etcd
/// can check this too (`--strict-reconfig-check`), but the agent normally turns that option off. So
/// this function checks the quorum itself.
async fn remove_self(agent: &Context, serving: &Serving) -> bool {
    let Some(members) = topology::members(agent, serving.cluster).await else { return false };
    let others: Vec<_> = members.iter().filter(|m| !m.learner && m.id != serving.member).collect();
    if answering(agent, serving, &others).await < quorum(others.len()) {
        return false;
    }
    for url in agent.endpoints.urls().iter().filter(|u| **u != agent.own_url) {
        let same = agent.rpc.probe(url).await.is_some_and(|p| p.cluster == serving.cluster);
        if same && agent.rpc.remove(url, serving.member).await.is_ok() {
            return true;
        }
    }
    false
}

/// Counts the members that answer, belong to this cluster and know its leader.
async fn answering(agent: &Context, serving: &Serving, members: &[&Member]) -> usize {
    let urls = members.iter().filter_map(|m| m.client.first());
    let probes = futures_util::future::join_all(urls.map(|url| agent.rpc.probe(url))).await;
    let ours = |p: &&MemberStatus| p.cluster == serving.cluster && p.leader != 0;
    probes.iter().flatten().filter(ours).count()
}

/// Tells the cluster that this host is stopping on purpose, by writing an [`AwayRecord`] to the
/// store. Returns whether the store answered.
async fn note_absence(agent: &Context) -> bool {
    let usual = AwayRecord {
        v: keys::VERSION,
        seconds: AWAY.as_secs(),
        why: "the agent was stopped".into(),
    };
    // An operator may have announced a longer absence with `quorate cluster away`. If so, keep the
    // operator's record. A record found here is never outdated, because the agent deletes the
    // records of earlier absences at startup.
    let key = PerHost::Away.of(&agent.host);
    let said = agent.store.get(&key).await.unwrap_or_default();
    let said = said.and_then(|one| keys::read::<AwayRecord>(&one.value));
    let record = said.filter(|said| said.seconds > usual.seconds).unwrap_or(usual);
    let txn = writes::away(&agent.host, &record, *agent.signals.claim.borrow());
    let noted = agent.store.txn(txn).await.is_ok();
    if !noted {
        tracing::debug!("cannot tell the cluster that this agent is stopping");
    }
    noted
}

/// If this member is the leader, moves the leadership to another reachable voter.
async fn hand_over(agent: &Context, serving: &Serving) -> bool {
    let Some(own) = agent.rpc.probe(&agent.own_url).await else { return false };
    if own.leader != serving.member {
        return true;
    }
    let Some((_, members)) = agent.rpc.members(&agent.own_url).await else { return false };
    for member in members.iter().filter(|m| !m.learner && m.id != serving.member) {
        let up = match member.client.first() {
            Some(url) => agent.rpc.probe(url).await.is_some_and(|p| p.leader == own.leader),
            None => false,
        };
        if up && agent.rpc.move_leader(&agent.own_url, member.id).await.is_ok() {
            return true;
        }
    }
    if members.iter().any(|m| m.learner) {
        tracing::warn!(
            "the cluster will be down while this host is stopped, because no other voter can \
             become the leader; before a long stop, run `quorate cluster leave` first"
        );
    }
    false
}
