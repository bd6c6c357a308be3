//! Decides when each resource of a host is undone, from the keys in [`super::undo_keys`].

use std::collections::BTreeSet;
use std::sync::Arc;

use super::expanded::ItemResult;
use super::limits::RULES_MAX;
use super::placed::{Parent, Walk};
use super::resource::is_hidden;
use super::rule_names::{is_named, is_same_rule, rule_name};
use quorate_base::spec::rule::Gone;
use quorate_base::spec::{UndoPolicy, UndoTerms, UndoWhen};
use quorate_kinds::kind;
use quorate_template::FullRule;

/// What holds for the whole site.
#[derive(Default)]
pub(super) struct SiteUndo {
    /// For the resources without a `gone` of their own, of a use or of a role. `None` for a program
    /// in mcl that is no part of a site.
    pub(super) default: Option<UndoWhen>,
    pub(super) forget: BTreeSet<String>,
    /// Whether the site has `confirm: true`.
    pub(super) confirms: bool,
}

/// Resolves the keys. The resource wins, then its use, its role, the uses and roles around that,
/// and the site. Among equal declarations of a resource, the one that undoes least wins.
pub(super) fn policy(walk: &Walk<'_>) -> UndoPolicy {
    let site = &walk.source.undo;
    let mut policy = UndoPolicy { forget: site.forget.clone(), ..UndoPolicy::default() };
    let Some(default) = site.default else { return policy };
    let roles = walk.frames.iter().map(|frame| &walk.source.roles[frame.role]);
    policy.empty_roles =
        roles.filter(|it| it.is_empty).map(|it| format!("role:{}", it.name)).collect();

    let mut frames: Vec<(UndoWhen, Arc<[String]>)> = Vec::new();
    for frame in &walk.frames {
        frames.push(frame.parent.map_or(
            (default, Arc::default()),
            |Parent { frame: outer, placed }| {
                let role = &walk.source.roles[frame.role];
                let (around, roles) = &frames[outer];
                let own =
                    [format!("role:{}", role.name), format!("role:{}/{}", role.name, frame.name)];
                let when = walk.placed[placed].declaration.gone.or(role.gone).unwrap_or(*around);
                (when, roles.iter().cloned().chain(own).collect())
            },
        ));
    }

    policy.resources.reserve(walk.placed.len());
    let mut rules: Vec<(&FullRule, UndoWhen, &Arc<[String]>)> = Vec::new();
    for placed in &walk.placed {
        let (around, roles) = &frames[placed.frame];
        let when = placed.declaration.gone.unwrap_or(*around);
        for item in placed.expanded.items.iter() {
            match &item.result {
                ItemResult::Resource(spec) if !is_hidden(spec) => {
                    let new = || UndoTerms { when, roles: roles.clone() };
                    let terms = policy.resources.entry(spec.id.clone()).or_insert_with(new);
                    terms.when = terms.when.min(when);
                    if !roles.iter().all(|role| terms.roles.contains(role)) {
                        let all: BTreeSet<&String> = terms.roles.iter().chain(&**roles).collect();
                        terms.roles = all.into_iter().cloned().collect();
                    }
                }
                ItemResult::Rule(rule) if rules.len() < RULES_MAX => {
                    match rules.iter_mut().find(|(first, ..)| is_same_rule(first, rule)) {
                        Some((_, least, _)) => *least = when.min(*least),
                        None => rules.push((rule, when, roles)),
                    }
                }
                _ => {}
            }
        }
    }

    for (position, (rule, when, roles)) in rules.into_iter().enumerate() {
        let is_undone = when == UndoWhen::Gone && matches!(rule.gone, Gone::Undo | Gone::Remove);
        let Some(gather) = &rule.gather else {
            let name = rule_name(rule, position);
            if is_undone {
                policy.rules.insert(name, roles.clone());
            } else if is_named(rule) {
                policy.keeping_rules.insert(name);
            }
            continue;
        };
        // Each new export would make a gathered command another one, and run its `undocmd`.
        let kind = gather.id.kind();
        let has_undo = kind != "exec" && kind::find_undo(kind).is_some();
        if has_undo && when != UndoWhen::Never && !policy.resources.contains_key(&gather.id) {
            let when = if is_undone { UndoWhen::Gone } else { UndoWhen::RolledBack };
            policy.resources.insert(gather.id.clone(), UndoTerms { when, roles: roles.clone() });
            policy.gathered.insert(gather.id.clone());
        }
    }
    policy
}
