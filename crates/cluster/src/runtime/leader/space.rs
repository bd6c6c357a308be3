//! Frees space in etcd, as planned by [`crate::leader::space`].
//!
//! An agent frees space before it registers as the controller, because a full store would reject
//! the registration. Without a registration, nothing stops two agents from freeing space at the
//! same time. This is harmless, since every step can be repeated.

use std::time::{Duration, Instant};

use crate::leader::decide::DecisionInput;
use crate::leader::space::{SpaceHistory, SpacePlan, SpaceUsage, Step, Usage};
use crate::runtime::Context;
use crate::topology::Topology;

/// Checks the database size of all members, and frees space if necessary. Returns whether there was
/// anything to do.
pub(super) async fn reclaim_if_needed(
    agent: &Context,
    seen: &Topology,
    observation: &DecisionInput,
    keeper: &mut SpaceHistory,
    now: Duration,
) -> bool {
    let full = match seen.local_member.full {
        true => agent.rpc.full_members(&agent.own_url).await.unwrap_or_default(),
        false => Vec::new(),
    };
    let sight = SpaceUsage {
        quota: agent.settings.quota,
        members: seen.members.iter().filter_map(Usage::of).collect(),
        leader: seen.local_member.leader,
        tolerance: observation.votes().tolerance(),
        full,
        revision: seen.records.revision,
    };
    let SpacePlan { steps, warning } = keeper.look(&sight, now);
    if let Some(warning) = warning {
        tracing::warn!("{warning}");
    }
    let (any, began) = (!steps.is_empty(), Instant::now());
    for step in steps {
        if let Err(why) = carry_out(agent, seen, step).await {
            let what = match step {
                Step::MoveLeader(_) => "cannot move the leadership before a defragmentation",
                _ => "cannot free space in etcd",
            };
            tracing::warn!(step = describe(step, seen), why, "{what}");
            keeper.failed(now + began.elapsed());
            break;
        }
    }
    any
}

/// Names a step for the log.
fn describe(step: Step, seen: &Topology) -> String {
    match step {
        Step::Compact(_) => "discard old revisions".into(),
        Step::Defragment(id) => format!("defragment {}", seen.host_of(id)),
        Step::Disarm(id) => format!("clear the NOSPACE alarm of {}", seen.host_of(id)),
        Step::MoveLeader(id) => format!("make {} the leader", seen.host_of(id)),
    }
}

async fn carry_out(agent: &Context, seen: &Topology, step: Step) -> Result<(), String> {
    let own = &agent.own_url;
    match step {
        Step::Compact(revision) => Ok(agent.rpc.compact(own, revision).await?),
        Step::Disarm(id) => Ok(agent.rpc.disarm(own, id).await?),
        Step::MoveLeader(to) => Ok(agent.rpc.move_leader(own, to).await?),
        Step::Defragment(id) => {
            let member = seen.members.iter().find(|m| m.id == id);
            let url = member.and_then(|m| seen.url_of(m)).ok_or("its client URL is not known")?;
            let host = seen.host_of(id);
            tracing::info!(%host, "defragmenting etcd");
            agent.rpc.defragment(&url).await
        }
    }
}
