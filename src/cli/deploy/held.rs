//! Tells the operator what the hosts hold after a deploy or a rollback, and confirms a lockout.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};

use super::Approval;
use crate::cli::remote;
use quorate_base::ident::HostName;
use quorate_base::stderr::tell;
use quorate_exchange::deploys::progress::HostStates;
use quorate_exchange::questions::WaitingUndo;
use quorate_fleet::CommandError;
use quorate_fleet::ask::plain;
use quorate_fleet::connection::Connected;
use quorate_fleet::deploy::{destructive_text, lockouts};
use quorate_fleet::known::Known;

/// How many held changes are printed for a host.
const SHOWN_MAX: usize = 20;

/// Confirms the held lockouts if `--confirm` has their code, and returns whether it has. The code
/// `all` is not enough, because a locked-out administrator cannot correct that mistake.
pub(super) async fn confirm_lockouts(
    approval: &Approval,
    known: &Known,
    connected: &Connected,
) -> Result<bool, CommandError> {
    let Some(code) = approval.consent.confirm.as_deref().filter(|code| *code != "all") else {
        return Ok(false);
    };
    let Some(confirmed) = lockouts::confirm(code, known, connected).await? else {
        return Ok(false);
    };
    for change in &confirmed.changes {
        tell(format_args!(
            "confirmed the lockout by {} on {}\n",
            plain(&change.subject),
            change.host
        ));
    }
    Ok(true)
}

/// The changes that each host holds.
#[derive(Default)]
pub(super) struct Held(BTreeMap<HostName, Vec<WaitingUndo>>);

impl Held {
    /// The command is over, so a failure to learn about the holds is no error.
    pub(super) async fn after(states: &HostStates, connected: &Connected) -> Held {
        if !states.values().any(|state| state.holds_undos() || state.has_failed()) {
            return Held::default();
        }
        let Ok(known) = Known::read(&*connected.store).await else { return Held::default() };
        Held(lockouts::held_changes(&known, connected).await.unwrap_or_default())
    }

    /// A line for each held change.
    pub(super) fn text(&self) -> String {
        let line = |undo: &WaitingUndo| {
            let why = undo.held.as_deref().unwrap_or_default();
            plain(&format!("held, because {why}: {}: {}", undo.resource, undo.plan))
        };
        let lines = |all: &[WaitingUndo]| {
            let mut lines = Vec::from_iter(all.iter().take(SHOWN_MAX).map(line));
            let more = all.len() - lines.len();
            lines.extend((more > 0).then(|| format!("and {more} more; see `quorate undo`")));
            lines
        };
        remote::blocks(self.0.iter().map(|(host, all)| (host, lines(all))))
    }

    /// Says how to go on with the lockouts. `command` is the one that takes their code.
    pub(super) fn advice(&self, command: &str) -> String {
        let lockouts = lockouts::among(&self.0);
        if lockouts.is_empty() {
            return String::new();
        }
        format!("{} to {command}\n", destructive_text::advice_for_lockouts(&lockouts))
    }

    pub(super) fn add_to(&self, document: &mut Json) {
        let mut entries = Vec::new();
        for (host, changes) in self.0.iter().filter(|(_, changes)| !changes.is_empty()) {
            entries.push(json!({"host": host.as_str(), "undos": changes}));
        }
        if !entries.is_empty() {
            document["held"] = entries.into();
        }

        let lockouts = lockouts::among(&self.0);
        if !lockouts.is_empty() {
            document["confirm"] = lockouts.code().into();
        }
    }
}
