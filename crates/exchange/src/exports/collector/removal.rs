//! Removes resources that no host exports any more, for rules with `gone: remove`. To remove a
//! resource, the agent replaces it with a resource that undoes it. For a file, the replacement has
//! the same path and `state: absent`. The agent applies the replacement only once. Removal also
//! covers resources that the agent created before its last restart.
//!
//! A resource is not removed in these cases:
//! - This host has not read all exports yet.
//! - This host has rejected an existing export, and the resource might come from that export. For
//!   example, the rule's template may have failed on the export. An error must not cause a removal.
//! - Another resource on this host manages the same object.
//! - The rule was edited and no longer covers the resource, for example because `within` has
//!   changed. A rule may remove only resources that it could also create.
//!
//! Pending removals are saved in `removes.json`. That file omits `line` resources, because their
//! text may be a decrypted secret.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::hold::Holds;
use super::last_set::permits;
use super::occupied::Subject;
use super::rule::CompiledRule;
use super::{Context, Rules};
use crate::exports::publish::wanted::{self, WantedExport};
use crate::exports::records::record::{json_fields, values};
use crate::exports::{HeldExport, ReasonCode};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::Fields;
use quorate_base::spec::rule::{Allowance, Gone};
use quorate_engine::graph::{Built, Collected, ResourceSpec};
use quorate_kinds::kind::{self, Kind};
use quorate_template::{CollectRule, FullRule};

/// Schedules the removal of resources whose exports have disappeared, for rules with
/// `gone: remove`. A removal is itself a resource, such as a file with `state: absent`. This
/// function adds the removals to `resources`. That list must be sorted by kind and name, and stays
/// sorted.
///
/// The parameter `pending` holds the removals that the agent saved before its last restart. This
/// function drops obsolete entries from `pending`. For example, a removal is obsolete if the
/// resource is exported again. The rules in `guarded` hold back a change without knowing their
/// earlier exports, so they remove nothing.
pub(super) fn add_removals(
    context: &Context<'_>,
    held: &[HeldExport],
    guarded: &BTreeSet<Arc<str>>,
    pending: &mut Vec<Collected>,
    resources: &mut Vec<Collected>,
) {
    let mut left: Vec<Collected> = Vec::new();
    {
        let there: BTreeSet<&ResourceId> = resources.iter().map(|one| &one.id).collect();
        for rule in removing(context.rules) {
            let of_rule = |one: &&Collected| one.rule.as_ref() == Some(&rule.declared.id);
            let last = context.applied.iter().filter(of_rule);
            let last = last.filter(|one| !there.contains(&one.id));
            left.extend(last.filter_map(|one| of_this_run(context, rule, one, held)));
        }
        left.extend(of_earlier_runs(context, held, guarded, &there, pending));
    }
    if left.is_empty() {
        return;
    }
    let subjects = |one: &Collected| Subject::managed_by(&one.id, &one.fields, &one.built);
    let taken: BTreeSet<Subject> = resources.iter().flat_map(subjects).collect();
    for one in left {
        let its = subjects(&one);
        let is_managed = context.occupied().has(&one, &its);
        match is_managed || its.iter().any(|subject| subject.overlaps(&taken)) {
            true => pending.retain(|other| other.id != one.id),
            false => resources.push(one),
        }
    }
    resources.sort_by(|a, b| a.id.cmp(&b.id));
}

/// Lets each renamed rule remove what it has collected under its earlier name. Without a directory
/// of its own, the rule may be an unrelated one.
pub(super) fn update_rule_names(rules: &Rules, holds: &Holds, resources: &mut [Collected]) {
    for rule in removing(rules).filter(|rule| rule.fence.is_some()) {
        let is_former = |name: &str| holds.was_called(&rule.declared.id, name);
        for one in resources.iter_mut().filter(|one| one.rule.as_deref().is_some_and(is_former)) {
            one.rule = Some(Arc::clone(&rule.declared.id));
        }
    }
}

/// Whether the rule removes resources whose exports were withdrawn.
fn removes(rule: &FullRule) -> bool {
    rule.gone == Gone::Remove && rule.allow.contains(&Allowance::Remove)
}

fn removing(rules: &Rules) -> impl Iterator<Item = &Arc<CompiledRule>> {
    rules.full_rules().filter(|rule| removes(&rule.declared))
}

/// Handles a resource that is in the running graph, but is no longer collected. Returns the
/// resource that takes its place in the next graph:
/// - Usually a resource that undoes the original, such as a file with `state: absent`.
/// - The same resource, if this host cannot tell yet whether the export was withdrawn.
/// - The same resource, if it is already a removal (its `gone` flag is set).
/// - `None`, if the agent stops managing the resource and does not undo it.
fn of_this_run(
    context: &Context<'_>,
    rule: &CompiledRule,
    one: &Collected,
    held: &[HeldExport],
) -> Option<Collected> {
    let kind = kind::find(one.id.kind())?;
    match removal(kind, context, rule, one, held) {
        Removal::Forgotten => None,
        Removal::Stays => Some(one.clone()),
        Removal::Goes if one.gone => Some(one.clone()),
        Removal::Goes => Some(opposite(one, kind.inverse(&one.fields)?)),
    }
}

/// Goes through the removals that were saved before the agent restarted, and returns those that are
/// due now. Once all exports are known, this function also drops obsolete removals from `pending`.
fn of_earlier_runs(
    context: &Context<'_>,
    held: &[HeldExport],
    guarded: &BTreeSet<Arc<str>>,
    there: &BTreeSet<&ResourceId>,
    pending: &mut Vec<Collected>,
) -> Vec<Collected> {
    if pending.is_empty() {
        return Vec::new();
    }
    let applied: BTreeSet<&ResourceId> = context.applied.iter().map(|one| &one.id).collect();
    let own =
        LazyCell::new(|| wanted::wanted(context.program, context.me, &context.settings.policy));
    let mut going = Vec::new();
    pending.retain(|one| {
        let stays = !context.known.is_complete;
        let rule =
            removing(context.rules).find(|rule| one.rule.as_ref() == Some(&rule.declared.id));
        let found = rule.zip(kind::find(one.id.kind()));
        let Some((rule, kind)) = found.filter(|_| !there.contains(&one.id)) else {
            return stays;
        };
        // Skip a resource that is in the current graph. `of_this_run` handles it.
        if applied.contains(&one.id) || guarded.contains(&rule.declared.id) {
            return true;
        }
        if one.from.contains(&context.me.host) && lacks_own_export(context, &rule.declared, &own) {
            return true;
        }
        let made = Collected { gone: false, ..one.clone() };
        match removal(kind, context, rule, &made, held) {
            Removal::Forgotten => return stays,
            Removal::Stays => {}
            Removal::Goes => {
                let (meta, within) = (Arc::clone(&rule.declared.meta), rule.fence.clone());
                going.push(Collected { meta, within, ..one.clone() });
            }
        }
        true
    });
    going
}

/// After a restart, this host's own exports can look withdrawn until it has published them again.
fn lacks_own_export(context: &Context<'_>, rule: &FullRule, own: &[WantedExport]) -> bool {
    let is_missing = |export: &WantedExport| {
        rule.kinds.contains(&export.kind)
            && rule.channels.contains(&export.channel)
            && context.export_at(&export.address(&context.me.host)).is_none()
    };
    own.iter().any(is_missing) || context.program.resources.iter().any(ResourceSpec::is_stand_in)
}

/// Builds a resource that removes the collected resource `one`. The parameter `fields` completely
/// replaces `one.fields` in the result.
fn opposite(one: &Collected, fields: Fields) -> Collected {
    Collected { fields, gone: true, built: Built::default(), ..one.clone() }
}

enum Removal {
    /// The collector stops managing the resource and never removes it.
    Forgotten,
    /// The resource stays unchanged until this host knows whether the export still exists.
    Stays,
    Goes,
}

/// Decides whether to remove a resource that the given rule no longer collects.
fn removal(
    kind: &Kind,
    context: &Context<'_>,
    rule: &CompiledRule,
    one: &Collected,
    held: &[HeldExport],
) -> Removal {
    if !permits(rule, kind, one) {
        return Removal::Forgotten;
    }
    // Finish a removal that has already started.
    if one.gone {
        return Removal::Goes;
    }
    // Perhaps the resource's export still exists, and this host has rejected it. Rejected exports
    // are listed in `held`. Search that list by kind and exporting host, not by name. The name is
    // unreliable: a rule can rename exports, and the rule may have been edited.
    let its = |held: &&HeldExport| {
        held.id.kind() == one.id.kind() && held.from.iter().any(|host| one.from.contains(host))
    };
    for held in held.iter().filter(its) {
        match held.code {
            // The export cannot be evaluated now, so the resource stays unchanged.
            ReasonCode::Xc05 | ReasonCode::Xc07 | ReasonCode::Xc12 => return Removal::Stays,
            // Without `as`, the resource has the name of its export. So this is another export.
            ReasonCode::Xc13 if held.id != one.id && rule.declared.name.is_none() => {}
            // The export still exists, but this host lacks the permission (`allow`) or the
            // decryption key to apply it. Stop managing the resource, and leave its file or other
            // object in place.
            ReasonCode::Xc06 | ReasonCode::Xc13 => return Removal::Forgotten,
            // Treat the export as withdrawn in each of these cases:
            // - The policy now denies the export.
            // - The exporting host is decommissioned.
            // - The export is no longer addressed to this host.
            ReasonCode::Xc14 => {}
            _ if held.id == one.id => return Removal::Forgotten,
            _ => {}
        }
    }
    // A missing export may simply not have arrived yet. So remove the resource only after this host
    // has read all exports.
    if context.known.is_complete { Removal::Goes } else { Removal::Stays }
}

/// Lists the removals that the agent saves on disk. The agent needs them if an export is withdrawn
/// while the agent is stopped. Each removal is stored as a resource that undoes a collected
/// resource. For a file, the removal has the same path and `state: absent`.
///
/// The list has an entry for each resource that was collected by a rule with `gone: remove`. A
/// resource is left out if its undo needs a field that may hold a secret, because secrets must not
/// reach the disk.
///
/// The parameter `before` is the previous list. Its unfinished removals stay in the result.
pub(super) fn removals_to_save(
    rules: &[CollectRule],
    collected: &[Collected],
    before: &[Collected],
) -> Vec<Collected> {
    let removing = rules.iter().filter_map(|rule| match rule {
        CollectRule::Full(rule) => removes(rule).then_some(&rule.id),
        CollectRule::Mgmt { .. } => None,
    });
    let removing: Vec<_> = removing.collect();
    if removing.is_empty() {
        return Vec::new();
    }
    let ours = |one: &&Collected| one.rule.as_ref().is_some_and(|rule| removing.contains(&rule));
    let undoing = |one: &Collected| {
        let kind = kind::find(one.id.kind())?;
        let fields = if one.gone { one.fields.clone() } else { kind.inverse(&one.fields)? };
        let shows = fields.keys().any(|name| kind.sealable().contains(&name));
        (!shows).then(|| opposite(one, fields))
    };
    let mut all: Vec<Collected> = collected.iter().filter(ours).filter_map(undoing).collect();
    let there: BTreeSet<&ResourceId> = collected.iter().map(|one| &one.id).collect();
    all.extend(before.iter().filter(|one| !there.contains(&one.id)).cloned());
    all
}

/// The format version of the file that lists the pending removals.
const VERSION: u64 = 1;

#[derive(Serialize, Deserialize)]
struct Written {
    v: u64,
    owed: Vec<WrittenRemoval>,
}

#[derive(Serialize, Deserialize)]
struct WrittenRemoval {
    kind: String,
    name: String,
    from: Vec<String>,
    rule: String,
    fields: serde_json::Map<String, serde_json::Value>,
}

/// Encodes a list of pending removals, which the agent reads again after a restart.
pub fn write_removals(pending: &[Collected]) -> Vec<u8> {
    let one = |one: &Collected| {
        Some(WrittenRemoval {
            kind: one.id.kind().to_owned(),
            name: one.id.name().to_owned(),
            from: one.from.iter().map(ToString::to_string).collect(),
            rule: one.rule.as_ref()?.to_string(),
            fields: json_fields(&one.fields),
        })
    };
    let written = Written { v: VERSION, owed: pending.iter().filter_map(one).collect() };
    serde_json::to_vec(&written).expect("strings and fields always serialize to JSON")
}

/// Decodes the output of [`write_removals`]. Returns `None` if it is damaged or has another
/// version.
pub fn read_removals(bytes: &[u8]) -> Option<Vec<Collected>> {
    let written: Written = serde_json::from_slice(bytes).ok()?;
    let one = |one: WrittenRemoval| {
        let from = one.from.iter().map(|host| HostName::parse(host).ok());
        Some(Collected {
            id: ResourceId::new(one.kind, one.name),
            fields: values(one.fields).ok()?,
            // `meta` and `within` are not stored. They are copied from the rule when the removal
            // starts.
            meta: Default::default(),
            within: None,
            from: from.collect::<Option<_>>()?,
            rule: Some(one.rule.into()),
            gone: true,
            built: Built::default(),
        })
    };
    (written.v == VERSION).then(|| written.owed.into_iter().map(one).collect())?
}
