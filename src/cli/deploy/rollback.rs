//! `quorate deploy rollback` marks deploys as rolled back, and waits until the hosts have applied
//! the rollback.

use std::collections::BTreeMap;

use super::check::{Change, Checked, check};
use super::connection::Connected;
use super::site::{Known, read_deploys};
use super::wait::wait;
use super::writer::Writer;
use super::{Answer, Output, exit_code, failed, now_seconds, show};
use crate::agent::tell;
use crate::cli::site::CommandError;
use crate::deploy::progress::HostState;
use crate::deploy::{DeployRecord, Deploys, RolledBack};
use crate::ident::{HostName, shown};

pub(super) async fn run(to: Option<u64>, output: &Output, connected: &Connected) -> Answer {
    // First choose which deploys to undo. Take the deploy lock only afterwards. Suppose two people
    // run a rollback at the same time, both to undo deploy 7. Both commands choose 7, and the
    // second one fails because the deploys have changed. If each command took the deploy lock
    // before choosing, the second command would see deploy 7 as already undone. It would then undo
    // deploy 6 by mistake.
    let before = read_deploys(&*connected.store).await?;
    let ids = before.roll_back(to).map_err(failed)?;
    let (newest, states) = roll_back((&before, &ids), output, connected).await?;
    let text = match output.json {
        true => show::document(&serde_json::json!({
            "v": 1, "rolled_back": ids, "deploy": newest, "hosts": show::states_json(&states),
        })),
        false => show::states(&states, None),
    };
    Ok((text, exit_code(&states)))
}

/// Rolls back the deploys `ids`. Fails if the stored deploys have changed since `before` was read.
/// Returns the newest remaining deploy and the states of the hosts.
pub(super) async fn roll_back(
    (before, ids): (&Deploys, &[u64]),
    output: &Output,
    connected: &Connected,
) -> Result<(Option<u64>, BTreeMap<HostName, HostState>), CommandError> {
    let writer = Writer::lock(&connected.store, &connected.by).await?;
    let marked = mark(&writer, (before, ids), connected).await;
    writer.unlock().await;
    let (known, after, checked) = marked?;
    let ids: Vec<String> = ids.iter().map(u64::to_string).collect();
    output.progress(format_args!("deploy {}  rolled back\n", ids.join(", ")));
    output.progress(show::dropped(&checked));
    if after.newest().is_none() {
        tell("warning: no deploy is left, so the hosts manage nothing until the next deploy\n");
    }
    let (newest, hosts) = (after.newest().map(|(id, _)| id), checked.hosts.into_iter().collect());
    Ok((newest, wait(&connected.store, (&known, after), &hosts, output.limit()).await))
}

/// Marks deploys as rolled back. Returns the cluster's state before the rollback, the deploys after
/// the rollback, and the expected changes on each host.
async fn mark(
    writer: &Writer,
    (before, ids): (&Deploys, &[u64]),
    connected: &Connected,
) -> Result<(Known, Deploys, Checked), CommandError> {
    let known = Known::read(&*connected.store).await?;
    if let Some((id, newest)) = known.deploys.newest().filter(|_| known.deploys != *before) {
        let by = shown(&newest.by);
        let why = "somebody else has deployed or rolled back at the same time";
        return Err(failed(format!("{why}; the newest deploy is now {id}, by {by}")));
    }
    let rolled_back = Some(RolledBack { by: connected.by.clone(), at: now_seconds() });
    let mark = |id: &u64| {
        let record = known.deploys.get(*id)?;
        Some((*id, DeployRecord { rolled_back: rolled_back.clone(), ..record.clone() }))
    };
    let records: Vec<(u64, DeployRecord)> = ids.iter().filter_map(mark).collect();
    let after = known.deploys.with(records.clone());
    let change = Change { after: &after, new: None, lists_changes: true };
    let checked = check(&*connected.store, &known, change).await?;
    writer.records(&records).await?;
    Ok((known, after, checked))
}
