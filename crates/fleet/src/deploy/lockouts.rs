//! Finds the lockouts that hosts hold, and passes on the operator's confirmation.
//!
//! No preview can know a lockout, because it depends on whether the other resources succeed. So a
//! command asks about it afterwards, and the same command with `--confirm` makes the change.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::failed;
use crate::CommandError;
use crate::ask::ask;
use crate::connection::Connected;
use crate::known::Known;
use quorate_agent::api::host_list::update_hosts;
use quorate_base::ident::HostName;
use quorate_base::store::follow::follow;
use quorate_exchange::deploys::destructive::DestructiveChanges;
use quorate_exchange::deploys::progress::KnownHost;
use quorate_exchange::exports::records::keys;
use quorate_exchange::questions::{Decision, Query, WaitingUndo};

/// How long to wait for the hosts. Each makes a dry run of its held undos.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

fn held_count(host: &KnownHost) -> usize {
    host.status().map_or(0, |status| status.held_undos)
}

/// What each online host holds for an operator, as far as it answers.
pub async fn held_changes(
    known: &Known,
    connected: &Connected,
) -> Result<BTreeMap<HostName, Vec<WaitingUndo>>, CommandError> {
    let mut hosts = known.hosts.clone();
    hosts.retain(|_, host| host.online && host.follows() && held_count(host) > 0);
    let mut all = BTreeMap::new();
    if hosts.is_empty() {
        return Ok(all);
    }

    let query = Query::Undo(None);
    for (host, answer) in ask(connected, &hosts, &query, None, ANSWER_LIMIT).await? {
        let mut waiting: Vec<WaitingUndo> = answer.unwrap_or_default();
        waiting.retain(|undo| undo.held.is_some());
        all.insert(host, waiting);
    }
    Ok(all)
}

/// The lockouts among the held changes.
pub fn among(held: &BTreeMap<HostName, Vec<WaitingUndo>>) -> DestructiveChanges {
    let mut lockouts = Vec::new();
    for (host, waiting) in held {
        let own = waiting.iter().filter(|undo| undo.locks_out);
        lockouts.extend(own.map(|undo| (host.clone(), undo.resource.clone())));
    }
    DestructiveChanges::of_lockouts(lockouts)
}

/// Lets the hosts make their held lockouts, if `code` stands for exactly these. Returns them then.
pub async fn confirm(
    code: &str,
    known: &Known,
    connected: &Connected,
) -> Result<Option<DestructiveChanges>, CommandError> {
    let lockouts = among(&held_changes(known, connected).await?);
    if lockouts.is_empty() || lockouts.code() != code {
        return Ok(None);
    }

    let mut hosts = known.hosts.clone();
    hosts.retain(|name, _| lockouts.changes.iter().any(|change| change.host == *name));
    let query = Query::Undo(Some(Decision::LockOut));
    for (host, answer) in
        ask::<Vec<WaitingUndo>>(connected, &hosts, &query, None, ANSWER_LIMIT).await?
    {
        if let Err(why) = answer {
            return Err(failed(format!(
                "cannot confirm the change on {host}: {}",
                why.describe().1
            )));
        }
    }

    // The command must not take the reports from before the decision for its result.
    let before = hosts.clone();
    let mut reports = follow(connected.store.clone(), &keys::convergence_prefix());
    let end = Instant::now() + ANSWER_LIMIT;
    let is_outdated = |hosts: &BTreeMap<HostName, KnownHost>| {
        before.iter().any(|(name, old)| hosts.get(name).map(held_count) >= Some(held_count(old)))
    };
    while is_outdated(&hosts) {
        tokio::select! {
            Some(event) = reports.recv() => update_hosts(&mut hosts, event, |it| it.record = None),
            () = sleep_until(end) => break,
        }
    }
    Ok(Some(lockouts))
}
