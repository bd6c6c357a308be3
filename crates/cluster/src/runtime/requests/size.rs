//! `quorate cluster size [N]`: shows or changes the desired size. The command does not overwrite a
//! concurrent change from another host.

use super::{Served, context, save_before};
use crate::leader::decide::DecisionInput;
use crate::leader::{plan, writes};
use crate::records::keys::{self, SizeRecord};
use crate::requests::{Answer, Planned};
use crate::runtime::{Context, now_seconds};
use crate::topology::records::Versioned;
use quorate_base::ident::counted;
use quorate_base::store::Store;

/// Sets the desired number of voters to `n`, and returns the membership changes that will follow.
/// If `n` is `None` or `dry` is set, only returns the plan.
pub(super) async fn answer(agent: &Context, n: Option<u16>, dry: bool) -> Served {
    let known = context(agent).await?;
    let unwritten = "the desired size is not known yet: the cluster is still starting; try again";
    let Versioned { record: before, revision, .. } =
        known.records.size.ok_or_else(|| Answer::Failed(unwritten.into()))?;
    let n = n.unwrap_or(before.n);
    let seen = DecisionInput { desired: n, ..known.seen };
    let plan = plan::plan(&seen);
    let even = plan::even(n, plan.to).filter(|_| !before.allow_even);
    let mut notes: Vec<String> = even.into_iter().chain(plan::short(&seen)).collect();
    if plan.to > usize::from(n) {
        let stay = counted(plan.to, "voter");
        notes.push(format!(
            "the cluster keeps {stay}: a smaller size is not allowed, or not yet safe"
        ));
    }
    let planned = Planned {
        wanted: Some(n),
        wanted_before: Some(before.n),
        plan,
        notes,
        ..Planned::default()
    };
    if dry || n == before.n {
        return Ok(Answer::Planned(Box::new(planned)));
    }
    let mut planned = planned;
    if n < before.n {
        planned.notes.push(save_before(agent, "size").await);
    }
    let record =
        SizeRecord { v: keys::VERSION, n, by: agent.host.clone(), at: now_seconds(), ..before };
    match agent.store.txn(writes::resize(&record, Some(revision))).await {
        Ok(done) if done.applied || (done.repeated && is_written(agent, &record).await) => {
            let were = planned.wanted_before.unwrap_or(n);
            tracing::info!(size = n, before = were, "desired cluster size changed");
            Ok(Answer::Planned(Box::new(Planned { begun: true, ..planned })))
        }
        Ok(_) => Err(Answer::Refused(
            "another request has just changed the desired size; see `quorate cluster size`".into(),
        )),
        Err(error) => Err(Answer::Failed(error.to_string())),
    }
}

/// Whether the key `size` in the store already holds `record`. Suppose a write succeeds, but its
/// response is lost. The retry then fails, because the first attempt has changed the key's
/// revision. This function detects that the write has in fact succeeded.
async fn is_written(agent: &Context, record: &SizeRecord) -> bool {
    let entry = agent.store.get(&keys::size()).await.unwrap_or_default();
    entry.is_some_and(|entry| entry.value == keys::write(record))
}
