//! Resolves conflicts between two collected resources, or between a collected resource and a
//! resource of the local graph file. For example, two hosts may export the same resource with
//! different fields. The collect rule can choose a winner. If it does not, this host keeps the
//! version that it applied before.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use super::outcome::subject;
use super::{Candidate, Context, Occupied};
use crate::exports::{HeldExport, ReasonCode};
use quorate_base::ident::{HostName, listed};
use quorate_base::spec::Fields;
use quorate_base::spec::rule::{Conflict, mention};
use quorate_engine::graph::Collected;
use quorate_kinds::kind;

/// The way out for exports with one name. A rule in mgmt's form has no such keys.
const OWN_NAMES: &str = "; to keep all, put the host into each name with `as`";

/// The resource that this host chose among all exports with the same kind and name.
struct ChosenCandidate {
    collected: Collected,
    target: Option<PathBuf>,
}

/// Resolves conflicts, and returns the resources to apply. The exports that lose are added to
/// `held`, the list of exports that are not applied. `candidates` must be sorted by kind and name.
///
/// The returned flag is true if several exports compete for a path and none of them wins. This host
/// may have created a file at that path earlier, from one of these exports. The flag prevents a
/// directory resource with `purge` from deleting that file.
pub(super) fn pick_winners(
    context: &Context<'_>,
    candidates: Vec<Candidate>,
    held: &mut Vec<HeldExport>,
) -> (Vec<Collected>, bool) {
    if candidates.is_empty() {
        return (Vec::new(), false);
    }
    let occupied = context.occupied();
    let mut winners = Vec::new();
    for group in candidates.chunk_by(|a, b| a.id == b.id) {
        let Some(first) = group.first() else { continue };
        match occupied.fields.get(&first.id) {
            Some(fields) => held.extend(against_local(group, fields, &context.me.host)),
            None => winners.extend(among_exporters(group, context.applied, held)),
        }
    }
    one_per_target(winners, occupied, context.applied, held)
}

/// Handles candidates that have the same kind and name as a local resource. The local resource
/// always wins. Reports a conflict only if another host exports the resource with different fields.
fn against_local(group: &[Candidate], local: &Fields, me: &HostName) -> Option<HeldExport> {
    let others: Vec<HostName> = group
        .iter()
        .filter(|candidate| candidate.from != [me.clone()] && candidate.fields != *local)
        .flat_map(|candidate| candidate.from.clone())
        .collect();
    let id = group.first().filter(|_| !others.is_empty())?.id.clone();
    let (code, rules) = (ReasonCode::Xc02, rules_note(group));
    let hosts = listed(&others);
    let advice = if rules.is_empty() { "" } else { OWN_NAMES };
    let message = format!(
        "{code} {} from {hosts} is ignored, because a local resource has the same name{rules}\
         {advice}",
        subject(&id)
    );
    Some(HeldExport {
        id,
        from: others,
        code,
        message,
        template_failure: None,
        gather_failure: None,
    })
}

/// Makes one resource from candidates with the same kind and name. If their fields differ, the
/// rule's `conflict` setting chooses the winner. If the setting picks no winner, this host keeps
/// the candidate that it applied before. If `group` contains no such candidate, returns `None`.
fn among_exporters(
    group: &[Candidate],
    applied: &[Collected],
    held: &mut Vec<HeldExport>,
) -> Option<ChosenCandidate> {
    let first = group.first()?;
    if group.iter().all(|candidate| candidate.fields == first.fields) {
        return Some(winner(first, group));
    }
    if let Some(chosen) = chosen(group) {
        return Some(winner(chosen, group));
    }
    let stays = applied.iter().find(|collected| collected.id == first.id);
    let code = ReasonCode::Xc01;
    let mut from: Vec<HostName> = group.iter().flat_map(|one| one.from.clone()).collect();
    from.dedup();
    let (id, hosts, fields) = (subject(&first.id), listed(&from), differing(group));
    let mut message = format!(
        "{code} {id} is left unchanged, because the exports from {hosts} differ in {fields}{}",
        rules_note(group)
    );
    if first.rule.is_some() && from.len() > 1 {
        message += &format!("{OWN_NAMES}; to choose one, set `conflict`");
    }
    held.push(HeldExport {
        id: first.id.clone(),
        from,
        code,
        message,
        template_failure: None,
        gather_failure: None,
    });
    let kept = group
        .iter()
        .find(|candidate| stays.is_some_and(|collected| collected.fields == candidate.fields))?;
    Some(winner(kept, group))
}

/// The candidate that the rule's `conflict` setting chooses, if any.
fn chosen(group: &[Candidate]) -> Option<&Candidate> {
    let rule = group.first()?.rule.as_ref()?;
    if !group.iter().all(|one| one.is_of(&rule.declared)) {
        return None;
    }
    match &rule.declared.conflict {
        Conflict::Hold => None,
        // If two candidates have the same revision, the first in the sorted list wins. All
        // collecting hosts therefore choose the same winner.
        Conflict::Newest => group.iter().rev().max_by_key(|one| one.revision),
        Conflict::Prefer(_) => {
            let globs = rule.preferred.as_ref()?;
            let rank =
                |one: &Candidate| one.from.iter().filter_map(|h| globs.first(h.as_str())).min();
            let best = group.iter().filter_map(rank).min()?;
            let mut ranked = group.iter().filter(|one| rank(one) == Some(best));
            let first = ranked.next()?;
            // If several candidates share the best rank, there is a winner only if their fields are
            // equal.
            ranked.all(|one| one.fields == first.fields).then_some(first)
        }
    }
}

/// Names the rules that selected these candidates, for use in a conflict message.
fn rules_note(group: &[Candidate]) -> String {
    let rules: BTreeSet<&str> =
        group.iter().filter_map(|one| Some(&*one.rule.as_ref()?.declared.id)).collect();
    let rules: Vec<&str> = rules.into_iter().collect();
    match rules[..] {
        [] => String::new(),
        [one] => format!(" ({})", mention(one)),
        _ => format!(" (rules {})", listed(rules.iter().map(|rule| format!("`{rule}`")))),
    }
}

fn winner(kept: &Candidate, group: &[Candidate]) -> ChosenCandidate {
    let agree = group.iter().filter(|candidate| candidate.fields == kept.fields);
    let mut from: Vec<HostName> = agree.flat_map(|candidate| candidate.from.clone()).collect();
    from.dedup();
    ChosenCandidate {
        collected: Collected {
            id: kept.id.clone(),
            fields: kept.fields.clone(),
            meta: Arc::clone(&kept.meta),
            from,
            rule: kept.rule.as_ref().map(|rule| Arc::clone(&rule.declared.id)),
            within: kept.within.clone(),
            gone: false,
            built: kept.built.clone(),
        },
        target: kept.target.clone(),
    }
}

/// The names of the fields in which the candidates differ.
fn differing(group: &[Candidate]) -> String {
    let all: BTreeSet<&str> = group.iter().flat_map(|candidate| candidate.fields.keys()).collect();
    let differ = |name: &&str| {
        let mut values = group.iter().map(|candidate| candidate.fields.get(name));
        let first = values.next();
        values.any(|value| Some(value) != first)
    };
    listed(all.into_iter().filter(differ))
}

/// Splits `all` into groups of competing resources. All resources in `all` manage the same path. If
/// each resource manages only a part of the file, such as a line, there is one group for each part.
/// If any resource manages the whole file, all resources form a single group.
fn rivals(all: Vec<Collected>) -> Vec<Vec<Collected>> {
    let part = |one: &Collected| kind::find(one.id.kind())?.subject(&one.id, &one.fields);
    let Some(parts) = all.iter().map(part).collect::<Option<Vec<String>>>() else {
        return vec![all];
    };
    let mut groups: BTreeMap<String, Vec<Collected>> = BTreeMap::new();
    parts.into_iter().zip(all).for_each(|(part, one)| groups.entry(part).or_default().push(one));
    groups.into_values().collect()
}

/// Resolves conflicts between resources that manage the same path. Resources that manage different
/// parts of a file, such as different lines, do not conflict. In a conflict:
/// - A local resource always wins.
/// - Otherwise, if exactly one of the competitors is already applied, it wins.
/// - Otherwise, no resource wins.
fn one_per_target(
    winners: Vec<ChosenCandidate>,
    occupied: &Occupied,
    applied: &[Collected],
    held: &mut Vec<HeldExport>,
) -> (Vec<Collected>, bool) {
    let mut open = false;
    let mut shared: BTreeMap<PathBuf, Vec<Collected>> = BTreeMap::new();
    let mut stay = Vec::new();
    for ChosenCandidate { collected, target } in winners {
        match target {
            Some(path) => shared.entry(path).or_default().push(collected),
            None => stay.push(collected),
        }
    }
    let groups = shared.into_iter().flat_map(|(path, all)| {
        let groups = rivals(all);
        std::iter::repeat_n(path, groups.len()).zip(groups)
    });
    for (path, mut group) in groups {
        let owner = group.iter().find_map(|collected| occupied.owner(&path, collected));
        // A rule may get this host's own export back under another name.
        if let Some(local) = owner.and_then(|owner| occupied.fields.get(owner)) {
            group.retain(|collected| !is_same_part(collected, local));
            if group.is_empty() {
                continue;
            }
        }
        if owner.is_none() && group.len() == 1 {
            stay.append(&mut group);
            continue;
        }
        let code = ReasonCode::Xc03;
        let subjects = listed(group.iter().map(|collected| subject(&collected.id)));
        let path = path.display();
        let is_about_lines = group.iter().all(|collected| collected.id.kind() == "line");
        let are = if group.len() == 1 { "is" } else { "are" };
        let message = match owner {
            Some(id) => format!(
                "{code} {subjects} {are} not applied: the local resource {id} already manages \
                 {}{path}",
                if id.kind() == "line" && is_about_lines { "that line of " } else { "" }
            ),
            None => format!(
                "{code} {subjects} would write to the same path {path}, so their changes are not \
                 applied"
            ),
        };
        let mut before = group.iter().filter(|collected| was_there(collected, applied));
        let keeps = match (owner, before.next(), before.next()) {
            (None, Some(one), None) => Some(one.id.clone()),
            _ => None,
        };
        open |= owner.is_none() && keeps.is_none();
        for collected in group {
            if Some(&collected.id) == keeps.as_ref() {
                stay.push(collected);
            } else {
                let Collected { id, from, .. } = collected;
                let message = message.clone();
                held.push(HeldExport {
                    id,
                    from,
                    code,
                    message,
                    template_failure: None,
                    gather_failure: None,
                });
            }
        }
    }
    stay.sort_by(|a, b| a.id.cmp(&b.id));
    (stay, open)
}

/// Whether a local resource with these fields already does all that a collected line would do.
fn is_same_part(collected: &Collected, local: &Fields) -> bool {
    let Collected { id, fields, .. } = collected;
    fields == local && kind::find(id.kind()).is_some_and(|kind| kind.subject(id, fields).is_some())
}

fn was_there(collected: &Collected, applied: &[Collected]) -> bool {
    applied.iter().any(|old| old.id == collected.id && old.fields == collected.fields)
}
