//! Describes harmful changes for a terminal.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value as Json;

use super::source::{paths, shown_path};
use crate::plan::check::shown_command;
use quorate_base::colour::{Palette, Tone};
use quorate_base::ident::{counted, shown};
use quorate_exchange::deploys::destructive::DestructiveChanges;
use quorate_exchange::deploys::progress::grouped;
use quorate_kinds::risk::Risk;

/// Everything that a user confirms.
pub fn all_lines(harms: &DestructiveChanges, palette: Palette) -> String {
    change_lines(harms, palette) + &command_lines(harms, palette) + &warnings(harms)
}

/// Why a command without consent has stopped, and how to go on.
pub fn refusal(why: &str, harms: &DestructiveChanges) -> String {
    let code = harms.code();
    format!("nothing was changed, because {why}; to make the changes above, pass --confirm {code}")
}

/// How to go on after the hosts have held these lockouts.
pub fn advice_for_lockouts(lockouts: &DestructiveChanges) -> String {
    let code = lockouts.code();
    format!("give root or an administrator with sudo another key, or pass --confirm {code}")
}

pub const NEEDS_CONSENT: &str = "a destructive change needs confirmation";

/// Lists the harmful changes other than `undocmd`s. Hosts with the same change share a line.
pub fn change_lines(harms: &DestructiveChanges, palette: Palette) -> String {
    let mut text = loss_lines(harms, palette) + &advice_to_forget(harms);
    if harms.changes.iter().any(|change| change.effect == Risk::EmptiesRule) {
        text += "check the spelling; if a rule may select nothing, give it `expect: {min: 0}`\n";
    }
    text
}

/// The same without advice about the site, for a command that deploys none.
pub fn loss_lines(harms: &DestructiveChanges, palette: Palette) -> String {
    let mut rows = Vec::new();
    let mut many: BTreeMap<String, usize> = BTreeMap::new();
    for change in &harms.changes {
        let details = harms.details_of(change);
        let action = match change.effect {
            Risk::DeclaredStop | Risk::StopsService => "stops    ",
            Risk::DeclaredRemoval | Risk::RemovesPackage => "removes  ",
            Risk::Deletes => "deletes   data by",
            // The host has details only if the account is still there.
            Risk::RestoresAccess if details.is_empty() => "restores  the removed",
            Risk::RestoresAccess | Risk::Reopens | Risk::Exposes => "restores  earlier access:",
            Risk::RestoresSudoRule => "restores  an older sudo rule:",
            Risk::RestoresSshSetting => "restores  an older ssh setting:",
            Risk::RestoresRelease => "restores  an older release:",
            Risk::RestoresOriginal => "restores  the state from before quorate:",
            Risk::RevertsCommit => "reverts  ",
            Risk::RestoresSecret => "restores  the replaced secret",
            Risk::Overwrites => "replaces  what `once` has protected:",
            Risk::EmptiesRule => "empties  ",
            Risk::ShrinksRule => "shrinks   below its `expect`:",
            Risk::RestartsService => "restarts  below its present `min_up`:",
            Risk::ReplacesSite => "replaces ",
            Risk::LocksOut => "held      a lockout by",
            // These have lines of their own, in `warnings` and `command_lines`.
            Risk::UndoesByName | Risk::RunsUndocmd => continue,
            Risk::UndoesMany => {
                *many.entry(change.host.to_string()).or_default() += 1;
                continue;
            }
        };
        let mut text = format!("{action} {}", shown_path(&change.subject));
        if !details.is_empty() {
            text += &format!(" ({})", paths(details));
        }
        rows.push((change.host.to_string(), text));
    }
    for (host, count) in many {
        rows.push((host, format!("undoes    {} at once", counted(count, "resource"))));
    }
    lines(rows, palette)
}

/// Names the way to drop resources from the site without the harm of their undos.
fn advice_to_forget(harms: &DestructiveChanges) -> String {
    let resources = BTreeSet::from_iter(harms.avoidable().into_iter().map(shown_path));
    if resources.is_empty() {
        return String::new();
    }
    // A string of JSON is also one of YAML.
    let quoted = Vec::from_iter(resources.into_iter().map(|name| Json::from(name).to_string()));
    format!(
        "to leave things as they are instead, add this to site.yaml: forget: [{}]\n",
        quoted.join(", ")
    )
}

fn command_lines(harms: &DestructiveChanges, palette: Palette) -> String {
    let rows = harms.commands.iter().map(|it| {
        let resource = shown(&it.resource.to_string());
        (it.host.to_string(), format!("runs      `{}` to undo {resource}", shown_command(&it.text)))
    });
    lines(rows.collect(), palette)
}

fn lines(rows: Vec<(String, String)>, palette: Palette) -> String {
    let line = |(hosts, what)| format!("{} on {hosts}\n", palette.paint(Tone::Bad, what));
    grouped(rows).into_iter().map(line).collect()
}

/// Warns about each name that matches no host, and causes undos.
pub fn warnings(harms: &DestructiveChanges) -> String {
    let mut undone: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (resource, name) in &harms.unmatched_names {
        undone.entry(name).or_default().insert(resource);
    }
    let line = |(name, resources)| {
        format!(
            "warning: this undoes {} because `{}` matches no host; check its spelling\n",
            paths(resources),
            shown(name)
        )
    };
    undone.into_iter().map(line).collect()
}
