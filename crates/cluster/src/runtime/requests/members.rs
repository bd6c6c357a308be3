//! `quorate cluster leave|remove|move-leader|away|restart`: requests about one host. For most
//! requests, this module writes a key to the store. The controller or the affected host's agent
//! then acts on that key. `move-leader` calls etcd directly.

use std::time::Duration;

use super::{Served, context, save_before};
use crate::leader::writes;
use crate::member_id::show_id;
use crate::records::keys::{self, AwayRecord, LeaveRecord, OrderRecord, PerHost};
use crate::requests::permit::{self, Permitted, RequestContext};
use crate::requests::{Answer, Planned};
use crate::runtime::{AgentOrder, Context, now_seconds};
use crate::topology::UNKNOWN_LEADER;
use quorate_base::store::{Op, Store, Txn};

const ENDING: &str = "the agent is already stopping";

/// Asks a host to leave the cluster. Its agent then exits, as it does after Ctrl-C.
pub(super) async fn leave(agent: &Context, host: Option<&str>, dry: bool) -> Served {
    let known = context(agent).await?;
    let host = host.unwrap_or(&agent.host);
    let permitted = permit::leave(&known, host).map_err(Answer::Refused)?;
    if !dry {
        order(agent, &known, host, AgentOrder::Leave).await.map_err(Answer::Failed)?;
    }
    Ok(planned(host, permitted, !dry))
}

/// Asks the agent of a host to restart.
pub(super) async fn restart(agent: &Context, host: &str) -> Served {
    if host == agent.host {
        if !agent.send_order(AgentOrder::Restart).await {
            return Err(Answer::Refused(ENDING.into()));
        }
    } else {
        let known = context(agent).await?;
        order(agent, &known, host, AgentOrder::Restart).await.map_err(Answer::Failed)?;
    }
    Ok(Answer::Said(format!("{host} is restarting")))
}

/// Sends a command to the agent of a host. The local agent receives the command directly. Other
/// agents receive it through a key in the store.
async fn order(
    agent: &Context,
    known: &RequestContext,
    host: &str,
    order: AgentOrder,
) -> Result<(), String> {
    if host == agent.host {
        return agent.orders.try_send(order).map_err(|_| ENDING.to_owned());
    }
    let claim = known.claim(host).ok_or_else(|| format!("the agent of {host} is not running"))?;
    let record = OrderRecord {
        v: keys::VERSION,
        what: order.as_str().into(),
        by: agent.host.clone(),
        at: now_seconds(),
    };
    match agent.store.txn(writes::order(host, &record, claim)).await {
        // The store client sends a transaction again if the response is lost. The first attempt may
        // have succeeded, and the target agent may have obeyed the command and exited. The second
        // attempt then fails, because the transaction applies only while the target agent is
        // running. So treat a repeated transaction as a success, even if it was not applied.
        Ok(done) if done.applied || done.repeated => Ok(()),
        Ok(_) => Err(format!("the agent of {host} has just restarted; try again")),
        Err(error) => Err(error.to_string()),
    }
}

/// Asks the controller to remove a member.
pub(super) async fn remove(agent: &Context, host: &str, force: bool, dry: bool) -> Served {
    let known = context(agent).await?;
    let mut permitted = permit::remove(&known, host, force).map_err(Answer::Refused)?;
    let Some(member) = permitted.member.filter(|_| !dry) else {
        return Ok(planned(host, permitted, false));
    };
    permitted.notes.push(save_before(agent, "remove").await);
    let claim = known.records.hosts.get(host).filter(|one| one.lease.is_some());
    let wish = LeaveRecord {
        v: keys::VERSION,
        instance: claim.map(|one| one.record.instance.clone()).unwrap_or_default(),
        member,
        reason: format!("requested on {}", agent.host),
        deadline: None,
    };
    match agent.store.txn(writes::leave(host, &wish, claim.map(|one| one.revision))).await {
        Ok(done) if done.applied => Ok(planned(host, permitted, true)),
        Ok(_) => Err(Answer::Refused(format!(
            "the agent of {host} has just started or stopped; try again"
        ))),
        Err(error) => Err(Answer::Failed(error.to_string())),
    }
}

fn planned(host: &str, permitted: Permitted, begun: bool) -> Answer {
    Answer::Planned(Box::new(Planned {
        host: Some(host.into()),
        member: permitted.member.map(show_id),
        plan: permitted.plan,
        notes: permitted.notes,
        begun,
        ..Planned::default()
    }))
}

/// Hands the leadership to a host.
pub(super) async fn move_leader(agent: &Context, host: &str) -> Served {
    let mut known = context(agent).await?;
    // Ask the members who the leader is. Shortly after an election, the record in the store may
    // still name the old leader.
    if let Some(id) = leader(agent).await {
        known.seen.leader = id;
    }
    let Some(to) = permit::move_leader(&known, host).map_err(Answer::Refused)? else {
        return Ok(Answer::Said(format!("{host} is already the leader")));
    };
    let leader = show_id(known.seen.leader);
    let view = agent.status.borrow().cluster.clone().unwrap_or_default();
    let url = view.members.iter().find(|m| m.id == leader).and_then(|m| m.client.first());
    let unknown =
        || Answer::Failed("the client URL of the leader is not known yet; try again".into());
    match agent.rpc.move_leader(url.ok_or_else(unknown)?, to).await {
        Ok(()) => Ok(Answer::Said(format!("{host} is the leader now"))),
        Err(why) => Err(Answer::Failed(format!("cannot change the leader: {why}"))),
    }
}

/// Asks the members in turn for the leader's ID, and returns the first usable answer.
async fn leader(agent: &Context) -> Option<u64> {
    for url in agent.endpoints.urls() {
        let leader = agent.rpc.probe(&url).await.map(|probe| probe.leader);
        if leader.is_some_and(|id| id != 0 && id != UNKNOWN_LEADER) {
            return leader;
        }
    }
    None
}

/// Records a planned absence of a host. A duration of 0 seconds cancels the absence.
pub(super) async fn away(agent: &Context, host: &str, seconds: u64) -> Served {
    let known = context(agent).await?;
    permit::exists(&known, host).map_err(Answer::Refused)?;
    let (txn, said) = if seconds == 0 {
        let then = vec![Op::Delete { key: PerHost::Away.of(host) }];
        (Txn { when: Vec::new(), then }, format!("planned absence of {host} cancelled"))
    } else {
        let note =
            AwayRecord { v: keys::VERSION, seconds, why: format!("announced on {}", agent.host) };
        let span = crate::time::span(seconds);
        let said = format!("{host} may be away for {span} before it counts as dead");
        (writes::away(host, &note, None), said)
    };
    match tokio::time::timeout(Duration::from_secs(5), agent.store.txn(txn)).await {
        Ok(Ok(_)) => Ok(Answer::Said(said)),
        Ok(Err(error)) => Err(Answer::Failed(error.to_string())),
        Err(_) => Err(Answer::Failed("the store does not answer".into())),
    }
}
