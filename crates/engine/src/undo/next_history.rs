//! The history that a host would have after a deploy or a rollback, for a preview of its undos.

use std::collections::BTreeSet;

use crate::graph::Graph;
use quorate_kinds::ledger::history::{
    History, Notice, fingerprint, fingerprint_by_name, site_subject,
};
use quorate_kinds::ledger::{Basis, Deploy};

/// The history if a site with this digest were deployed next. Its user would see and allow all
/// that leaves the `running` graph, but nothing that has left earlier.
pub fn history_after_deploy(
    history: &History,
    sha256: &str,
    running: &Graph,
    last: Option<&Basis>,
) -> History {
    let newest = newest_deploy(history, last);
    after_switch(history, Some(Deploy::new(newest.saturating_add(1), sha256)), running, newest)
}

/// The same if the deploys `taken_back` were rolled back, and the host then ran `earlier`.
pub fn history_after_rollback(
    history: &History,
    earlier: Option<Deploy>,
    taken_back: impl IntoIterator<Item = Deploy>,
    running: &Graph,
    last: Option<&Basis>,
) -> History {
    let mut next = after_switch(history, earlier, running, newest_deploy(history, last));
    next.rolled_back.extend(taken_back);
    next
}

/// The number of the newest deploy that the host knows.
fn newest_deploy(history: &History, last: Option<&Basis>) -> u64 {
    let planned = last.and_then(|basis| basis.deploy.as_ref());
    let known = history.running.iter().chain(&history.rolled_back).chain(planned);
    known.map(|deploy| deploy.id).max().unwrap_or_default()
}

fn after_switch(history: &History, next: Option<Deploy>, running: &Graph, newest: u64) -> History {
    let site = fingerprint_by_name(&site_subject(&running.name));
    let mut confirmed = BTreeSet::from([site]);
    for vertex in running.vertices.values().filter(|it| it.fields.contains_key("undocmd")) {
        confirmed.insert(fingerprint(&vertex.fields));
    }
    let mut notices = history.notices.clone().unwrap_or_default();
    notices.push(Notice { follows: 0..=newest, confirmed });

    History {
        running: next,
        notices: Some(notices),
        is_fallback: false,
        allowed: usize::MAX,
        ..history.clone()
    }
}
