//! `quorate deploy rollback` marks deploys as rolled back, and waits until the hosts have applied
//! the rollback.

use std::collections::{BTreeMap, BTreeSet};

use super::undone::Undos;
use super::wait::wait;
use super::writer::{Writer, note_failures};
use super::{Answer, Output, exit_code, now_seconds, show};
use crate::cli::request::CommandError;
use crate::fleet::connection::Connected;
use crate::fleet::deploy::check::{Change, Checked, Depth, check};
use crate::fleet::deploy::{failed, secrets};
use crate::fleet::known::{Known, read_deploys};
use crate::stderr::tell;
use quorate_base::ident::{HostName, shown};
use quorate_exchange::deploy::progress::HostState;
use quorate_exchange::deploy::{DeployRecord, Deploys, RolledBack};

pub(super) async fn run(to: Option<u64>, output: &Output, connected: &Connected) -> Answer {
    connected.announce();
    // First choose which deploys to undo. Take the deploy lock only afterwards. Suppose two people
    // run a rollback at the same time, both to undo deploy 7. Both commands choose 7, and the
    // second one fails because the deploys have changed. If each command took the deploy lock
    // before choosing, the second command would see deploy 7 as already undone. It would then undo
    // deploy 6 by mistake.
    let before = read_deploys(&*connected.store).await?;
    let ids = before.roll_back(to).map_err(failed)?;
    let reason = Reason::Asked { to };
    let Finished { newest, states, undos } =
        roll_back((&before, &ids), reason, output, connected).await?;
    let mut document = serde_json::json!({
        "v": 1, "rolled_back": ids, "deploy": newest, "hosts": show::states_json(&states),
    });
    undos.add_to(&mut document);
    let text = if output.json {
        show::document(&document)
    } else {
        undos.text() + &show::states(&states, None)
    };
    Ok((text, exit_code(&states)))
}

/// Why deploys are rolled back.
#[derive(Clone, Copy)]
pub(super) enum Reason {
    /// The user wants to return to the deploy `to`, or to undo the newest one.
    Asked { to: Option<u64> },
    /// A step has failed. The rollback is never refused, because the deploy is known to be bad.
    FailedStep,
}

/// The result of a rollback.
pub(super) struct Finished {
    /// The newest remaining deploy.
    newest: Option<u64>,
    pub(super) states: BTreeMap<HostName, HostState>,
    pub(super) undos: Undos,
}

/// Rolls back the deploys `ids`. Fails if the stored deploys have changed since `before` was read.
pub(super) async fn roll_back(
    (before, ids): (&Deploys, &[u64]),
    reason: Reason,
    output: &Output,
    connected: &Connected,
) -> Result<Finished, CommandError> {
    let start = std::time::Instant::now();
    let records: Vec<&DeployRecord> = ids.iter().filter_map(|id| before.get(*id)).collect();
    let may_undo = records.iter().any(|record| record.allow_undo.is_some());
    let writer = Writer::lock(&connected.store, &connected.by).await?;
    let marked = mark(&writer, (before, ids), reason, connected).await;
    writer.unlock().await;
    let (known, after, checked) = marked?;
    tell(&checked.warnings);
    // The rollback is stored, so a failure to warn must not end the command.
    drop(secrets::warn_about_old_keys(&known, &after, &*connected.store).await);
    if !checked.mistakes.is_empty() {
        tell(format_args!("warning: the earlier deploy has errors now:\n{}", checked.report));
    }
    let ids: Vec<String> = ids.iter().map(u64::to_string).collect();
    output.progress(format_args!("deploy {}  rolled back\n", ids.join(", ")));
    output.progress(show::dropped(&checked));
    if after.newest().is_none() {
        tell("warning: no deploy is left, so the hosts manage nothing until the next deploy\n");
    }
    let newest = after.newest().map(|(id, _)| id);
    let mut hosts: BTreeSet<HostName> = checked.hosts.into_iter().collect();
    if let Reason::FailedStep = reason {
        // The deploy has not waited for the other hosts either.
        hosts.retain(|host| records.iter().any(|record| record.is_for(host)));
    }
    let states = wait(&connected.store, (&known, after), (&hosts, &[]), output.limit()).await;
    note_failures(&*connected.store, &known.deploys, &known.states()).await;
    let undos = if may_undo && output.wait > 0 {
        Undos::ask(&hosts, start.elapsed(), connected).await
    } else {
        None
    };
    Ok(Finished { newest, states, undos: undos.unwrap_or_default() })
}

/// Marks deploys as rolled back. Returns the cluster's state before the rollback, the deploys after
/// the rollback, and the expected changes on each host.
async fn mark(
    writer: &Writer,
    (before, ids): (&Deploys, &[u64]),
    reason: Reason,
    connected: &Connected,
) -> Result<(Known, Deploys, Checked), CommandError> {
    let known = Known::read(&*connected.store).await?;
    let targets = |all: &Deploys| -> Vec<_> {
        all.active().map(|(id, record)| (id, record.on.clone())).collect()
    };
    if targets(&known.deploys) != targets(before) {
        let newest = known.deploys.newest().map_or_else(
            || "no deploy is left".to_owned(),
            |(id, newest)| format!("the newest deploy is now {id}, by {}", shown(&newest.by)),
        );
        let why = "somebody else has deployed or rolled back at the same time";
        return Err(failed(format!("{why}; {newest}")));
    }
    if let Reason::Asked { to } = reason {
        let follows = known.hosts.iter().filter(|(_, host)| host.follows());
        known.deploys.check_return(ids, to, follows.map(|(host, _)| host)).map_err(failed)?;
    }
    let rolled_back = Some(RolledBack { by: connected.by.clone(), at: now_seconds() });
    let mark = |id: &u64| {
        let record = known.deploys.get(*id)?;
        Some((*id, DeployRecord { rolled_back: rolled_back.clone(), ..record.clone() }))
    };
    let records: Vec<(u64, DeployRecord)> = ids.iter().filter_map(mark).collect();
    let after = known.deploys.with(records.clone());
    let change = Change { after: &after, new: None, depth: Depth::Changes };
    let checked = check(&*connected.store, &known, change).await?;
    let gets_damaged =
        known.hosts.iter().filter(|(_, it)| it.follows()).find_map(|(name, host)| {
            let (id, _) = after.of_host(name).filter(|(id, _)| checked.damaged.contains(id))?;
            let changes = known.deploys.of_host(name).is_some_and(|(now, _)| now != id);
            (changes && host.runs() != Some(id)).then_some((name, id))
        });
    if let (Reason::Asked { .. }, Some((host, id))) = (reason, gets_damaged) {
        return Err(failed(format!(
            "cannot roll back: {host} would get deploy {id}, whose files are damaged; deploy the \
             files that you want, or name another deploy from `quorate deploy list`"
        )));
    }
    writer.records(&records).await?;
    Ok((known, after, checked))
}
