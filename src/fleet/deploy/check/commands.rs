//! Finds the `undocmd`s that a deploy or a rollback runs, and whether they need consent.

use std::collections::{BTreeMap, BTreeSet};

use super::parts::{Part, Parts};
use crate::fleet::known::Known;
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::Value;
use quorate_exchange::deploy::SITE_FILE;
use quorate_exchange::deploy::consent::{Demand, UndoCommand};
use quorate_exchange::deploy::preview::{Difference, ResourceChange};
use quorate_resources::undo::Coverage;
use quorate_resources::undo::consent::{COMMAND_FIELDS, fingerprint, fingerprint_by_name};
use quorate_site::expand::mcl::Mode;
use quorate_site::expand::{Memo, without_stamps};
use quorate_template::matching::ThisHost;

/// The commands among the `fates` of a host that changes from `before` to `after`.
pub(super) fn of(
    host: &HostName,
    before: &Part,
    after: Option<&Part>,
    fates: &[ResourceChange],
) -> Vec<UndoCommand> {
    let undone = fates.iter().filter(|fate| matches!(fate.what, Difference::Undone { .. }));
    let undone: BTreeSet<&ResourceId> = undone.map(|fate| &fate.id).collect();
    let is_demanded =
        before.undo.demands_consent || after.is_some_and(|it| it.undo.demands_consent);

    let mut commands = Vec::new();
    let resources = before.program.iter().flat_map(|program| &program.resources);
    for spec in resources.filter(|spec| undone.contains(&spec.id)) {
        let Some(Value::Str(text)) = spec.fields.get("undocmd") else { continue };
        let mut values = COMMAND_FIELDS.iter().filter_map(|name| spec.fields.get(name));
        let fingerprint = if values.any(has_placeholder) {
            fingerprint_by_name(&spec.id.to_string())
        } else {
            fingerprint(&spec.fields)
        };
        commands.push(UndoCommand {
            host: host.clone(),
            resource: spec.id.clone(),
            text: without_stamps(text).into_owned(),
            fingerprint,
            demand: is_demanded.then_some(Demand::Site),
        });
    }
    commands
}

fn has_placeholder(value: &Value) -> bool {
    match value {
        Value::Str(text) => without_stamps(text) != **text,
        Value::List(items) => items.iter().any(has_placeholder),
        Value::Map(map) => map.values().any(has_placeholder),
        Value::Bool(_) | Value::Int(_) => false,
    }
}

/// Demands consent for the commands that follow from a new name that matches no host. `before`
/// gives the current deploy of a host.
pub(super) fn blame_names<'p>(
    commands: &mut [UndoCommand],
    before: impl Fn(&HostName) -> Option<&'p Parts>,
    after: &Parts,
    known: &Known,
) {
    let names: BTreeSet<&HostName> = known.hosts.keys().chain(known.facts.keys()).collect();
    let hosts: Vec<ThisHost> =
        names.into_iter().map(|it| known.preview(it, |host| host.me.clone())).collect();
    for own in commands.chunk_by_mut(|left, right| left.host == right.host) {
        let host = own[0].host.clone();
        let Some(before) = before(&host) else { continue };
        let file = misnamed_file(&host, before, after);
        let terms = blamed_terms(own, before, after, &hosts, known).unwrap_or_default();
        for command in own {
            if let Some(name) = terms.get(&command.resource).map(String::as_str).or(file) {
                command.demand = Some(Demand::UnmatchedName(name.to_owned()));
            }
        }
    }
}

/// A new graph file that no host uses, if `host` has lost its own.
fn misnamed_file<'p>(host: &HostName, before: &Parts, after: &'p Parts) -> Option<&'p str> {
    let has_own = |it: &Parts| it.directory.graph_file(host).is_some_and(|name| name != SITE_FILE);
    if !has_own(before) || has_own(after) {
        return None;
    }
    after.directory.paths().find(|path| {
        !after.files.contains_key(*path)
            && before.directory.read(path).is_none()
            && after.directory.site(path).is_some()
    })
}

/// For the commands of one host: an unmatched term that would keep the resource if it matched.
fn blamed_terms(
    commands: &[UndoCommand],
    before: &Parts,
    after: &Parts,
    hosts: &[ThisHost],
    known: &Known,
) -> Option<BTreeMap<ResourceId, String>> {
    let host = &commands.first()?.host;
    let old = before.of_host(host)?;
    let site = after.sites.get(after.directory.graph_file(host)?)?;
    let kept_with = |terms: &[String]| -> Option<Vec<&ResourceId>> {
        let mut memo = Memo::default();
        memo.mcl.mode = Mode::Plan;
        memo.assumed_terms = terms.to_vec();
        let program = known.preview(host, |host| site.for_host(host, &mut memo)).program?;
        let left = Coverage::of_program(&program).left_of(old.program.as_ref()?);
        let resources = commands.iter().map(|command| &command.resource);
        Some(resources.filter(|id| left.iter().all(|spec| spec.id != **id)).collect())
    };

    let terms = site.new_unmatched_terms(before.sites.get(&old.name), hosts);
    // A site may name many hosts that join later. One expansion usually clears them all.
    if terms.len() > 1 && kept_with(&terms).is_some_and(|kept| kept.is_empty()) {
        return None;
    }
    let mut blamed = BTreeMap::new();
    for term in &terms {
        for id in kept_with(std::slice::from_ref(term)).unwrap_or_default() {
            blamed.insert(id.clone(), term.clone());
        }
    }
    Some(blamed)
}
