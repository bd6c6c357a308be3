//! Handles the command `quorate cluster recover` on a host with a running agent. The agent stops,
//! recovers its state directory and starts again. If the recovery is certain to fail, the agent
//! rejects it without stopping.

use std::path::Path;

use super::Served;
use crate::address;
use crate::recovery::{self, Failure, Recovery, Survey, Survivor};
use crate::requests::Answer;
use crate::runtime::etcd::process::{self, Found, Program};
use crate::runtime::recovery::{Source, rehearsal};
use crate::runtime::{AgentOrder, Context, topology};
use crate::topology::MemberStatus;
use crate::topology::status::Role;

/// Tells the agent to run the recovery, or returns why a recovery is not possible.
pub(super) async fn answer(agent: &Context, request: &str, recovery: &Recovery) -> Served {
    let recovery = match recovery {
        Recovery::LostQuorum { from, peer, addresses_changed } => {
            let own = agent.addresses.peer.clone();
            let peer = address::new_peer_urls(peer, &own)
                .map_err(|why| Answer::Refused(why.to_string()))?;
            let judged = lost(agent, from).await.map_err(Answer::Refused)?;
            // After this agent has stopped, the recovery code contacts the other voters to check
            // again that the quorum is lost. For these connections, it needs a certificate from the
            // state directory. A host that uses `--cert-file` keeps no certificate there, so the
            // recovery would fail on that host.
            //
            // With `--from HOST`, the recovery uses the data of HOST and needs no answers from the
            // voters. So on a host that uses `--cert-file`, act as if the user had passed `--from`
            // with this host's name. Do so only if `lost()` has confirmed that the quorum is lost.
            let known = agent.tls.by_authority() || agent.tls.certificates.is_none();
            let named = (judged && !known).then(|| agent.host.clone());
            let from = from.clone().or(named);
            let peer = if *addresses_changed && peer.is_empty() { own } else { peer };
            Recovery::LostQuorum { from, peer, addresses_changed: *addresses_changed }
        }
        Recovery::Snapshot { file } => {
            check_restore(agent, file).await.map_err(answer_for)?;
            recovery.clone()
        }
    };
    let order = AgentOrder::Recover { request: request.into(), recovery };
    match agent.orders.try_send(order) {
        Ok(()) => Ok(Answer::Said("the agent will stop, recover and restart".into())),
        Err(_) => Err(Answer::Refused("the agent is already stopping".into())),
    }
}

/// Rehearses the restore of a snapshot with this agent's etcd, quota and disk.
pub(super) async fn rehearse(agent: &Context, file: &Path) -> Served {
    let (source, etcd) = check_restore(agent, file).await.map_err(answer_for)?;
    match rehearsal::rehearse_with(source, &etcd, agent.settings.quota, agent.folder.path()).await {
        Ok(_) => Ok(Answer::Said("the snapshot can be restored".into())),
        Err(error) => Err(answer_for(error.before_restore())),
    }
}

/// Makes the checks that need no copy. Returns the snapshot, and the etcd that would restore it.
async fn check_restore(agent: &Context, file: &Path) -> Result<(Source, Program), Failure> {
    let etcd = process::find(None, true).await.and_then(Found::program);
    let etcd = etcd.map_err(|why| why.to_string())?;
    let source = Source::snapshot(file, &etcd).await?;
    source.check_access(&agent.folder)?;
    if let Some(host) = others_lead(agent).await {
        return Err(Failure::Refused(format!(
            "the old cluster still answers on {host}. Stop its agents first, or the restore would \
             create a second cluster"
        )));
    }
    Ok((source, etcd))
}

/// The agent rejects a restore that is bound to fail, whatever the reason.
fn answer_for(failure: Failure) -> Answer {
    Answer::Refused(failure.to_string())
}

/// Checks that the quorum is lost. Returns `Ok(true)` if this is confirmed, and an error if the
/// recovery must not run. `Ok(false)` means that the running agent cannot tell. In that case, the
/// recovery code checks the quorum once the agent has stopped.
async fn lost(agent: &Context, named: &Option<String>) -> Result<bool, String> {
    topology::status::refresh(agent).await;
    let view = agent.status.borrow().cluster.clone().unwrap_or_default();
    if view.members.is_empty() && agent.folder.identity().member.is_some() {
        return Err(
            "the agent does not know the state of its cluster yet; try again when `quorate \
             cluster status` lists the members, or stop the agent first"
                .into(),
        );
    }
    if view.quorum {
        return Err(
            "recovery is not needed: the cluster has a quorum; see `quorate cluster status`".into(),
        );
    }
    let statuses = topology::member_statuses(agent).await;
    let survivor = |host: &str, status: &MemberStatus| Survivor {
        host: host.into(),
        term: status.term,
        index: status.index,
    };
    let own = view.members.iter().find(|one| one.host == agent.host);
    let Some(own) = own else {
        return Err(format!(
            "{} is not a member and has no data to recover from; recover on one of these hosts: \
             {}",
            agent.host,
            view.voters().map(|one| one.host.as_str()).collect::<Vec<_>>().join(", ")
        ));
    };
    let Some(known) = statuses.get(&own.id) else {
        // The local etcd is not running, so it cannot report its position in the Raft log. The
        // recovery checks that position after the agent has stopped.
        return Ok(false);
    };
    let others = view.voters().filter(|one| one.id != own.id);
    recovery::judge(&Survey {
        voters: view.voters().count(),
        votes: own.role == Role::Voter,
        own: survivor(&agent.host, known),
        others: others
            .filter_map(|one| Some(survivor(&one.host, statuses.get(&one.id)?)))
            .collect(),
        named: named.clone(),
    })
    .map(|()| true)
}

/// Returns the host name of another voter, if that voter is reachable and reports a leader.
async fn others_lead(agent: &Context) -> Option<String> {
    let view = agent.status.borrow().cluster.clone()?;
    let others = view.members.iter().filter(|one| one.role == Role::Voter);
    let mut others = others.filter(|one| one.host != agent.host && one.up);
    others.next().map(|one| one.host.clone())
}
