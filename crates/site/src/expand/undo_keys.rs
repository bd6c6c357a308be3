//! Reads the keys `gone`, `rollback`, `forget`, `undocmd` and `confirm`, and resolves them for a
//! host.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::assemble::{RULES_MAX, is_named, is_same_rule, rule_name};
use super::declaration::Declaration;
use super::ends::Target;
use super::fill::{Made, is_hidden};
use super::form::node;
use super::read::{Reader, find};
use super::walk::Walk;
use crate::yaml::tree::node::{Data, Entry, Node};
use crate::yaml::{expect, scalar};
use quorate_base::diag::Diagnostic;
use quorate_base::spec::rule::Gone;
use quorate_base::spec::{UndoPolicy, UndoTerms, UndoWhen};
use quorate_kinds::{builtin, kind};
use quorate_template::{FullRule, Value};

pub(super) const GONE: &str = "gone";
/// The keys of a site that this module reads.
pub(super) const KEYS: [&str; 5] = [GONE, "rollback", "forget", "undocmd", "confirm"];

/// What holds for the whole site.
#[derive(Default)]
pub(super) struct SiteUndo {
    /// For the resources without a `gone` of their own, of a use or of a role. `None` for a program
    /// in mcl that is no part of a site.
    default: Option<UndoWhen>,
    forget: BTreeSet<String>,
    /// Whether the site has `confirm: true`.
    pub(super) confirms: bool,
}

impl Reader<'_> {
    /// Reads a key that takes one of two words. Returns whether it has the second one.
    fn either(&mut self, entries: &[Entry], key: &str, [no, yes]: [&str; 2]) -> Option<bool> {
        let value = find(entries, key).filter(|value| self.is_literal(key, value))?;
        let word = scalar::text(key, value, &mut self.sink)?;
        if word != no && word != yes {
            let found = Diagnostic::error(value.span, format!("`{key}` cannot be `{word}`"));
            self.sink.add(found.with_help(format!("write `{no}` or `{yes}`")));
            return None;
        }
        Some(word == yes)
    }

    pub(super) fn gone(&mut self, entries: &[Entry]) -> Option<UndoWhen> {
        let removes = self.either(entries, GONE, ["forget", "remove"])?;
        Some(if removes { UndoWhen::Gone } else { UndoWhen::Never })
    }

    /// Takes `gone` out of a resource or the use of a role, and lets `read` compile the rest.
    pub(super) fn with_gone(
        &mut self,
        item: &Node,
        read: impl FnOnce(&mut Self, &Node) -> Option<Declaration>,
    ) -> Option<Declaration> {
        let Data::Map(entries) = &item.data else { return read(self, item) };
        let is_gone = |entry: &Entry| &*entry.key.text == GONE;
        if !entries.iter().any(is_gone) {
            return read(self, item);
        }
        let gone = self.gone(entries);
        let rest = entries.iter().filter(|entry| !is_gone(entry)).cloned().collect();
        Some(Declaration { gone, ..read(self, &node(item.span, Data::Map(rest)))? })
    }

    pub(super) fn site_undo(&mut self, entries: &[Entry]) {
        let forgets = self.gone(entries) == Some(UndoWhen::Never);
        self.undo.default = Some(if forgets { UndoWhen::RolledBack } else { UndoWhen::Gone });
        self.settled_key(entries, "rollback", ["keep", "undo"], "a rollback always undoes");
        self.settled_key(entries, "undocmd", ["run", "confirm"], "it always needs consent");
        if let Some(entry) = entries.iter().find(|entry| &*entry.key.text == "confirm") {
            let confirms = scalar::boolean("confirm", &entry.value, &mut self.sink);
            self.undo.confirms = confirms.unwrap_or_default();
        }

        let Some(list) = find(entries, "forget") else { return };
        let items = match &list.data {
            Data::Scalar { .. } => std::slice::from_ref(list),
            _ => expect::list(list, "`forget`", "of resources and roles", &mut self.sink),
        };
        self.undo.forget = items.iter().filter_map(|item| self.forgotten(item)).collect();
    }

    /// Reads a key whose second word always holds. Stored deploys may have either word.
    fn settled_key(&mut self, entries: &[Entry], key: &str, words: [&str; 2], why: &str) {
        if self.either(entries, key, words) == Some(false)
            && let Some(value) = find(entries, key)
        {
            let message = format!("`{key}: {}` has no effect, because {why}", words[0]);
            self.sink.add(Diagnostic::mistake(value.span, message).with_help("remove the key"));
        }
    }

    fn forgotten(&mut self, item: &Node) -> Option<String> {
        self.is_literal("forget", item).then_some(())?;
        let text = scalar::text("forget", item, &mut self.sink)?;
        match Target::parse(&Value::Str(text), item.span) {
            Ok(Target::Role(role, None)) => Some(format!("role:{role}")),
            Ok(Target::Role(role, Some(name))) => Some(format!("role:{role}/{name}")),
            Ok(Target::Resource(id)) => {
                expect::kind(builtin::all(), "", id.kind(), item.span, &mut self.sink)?;
                Some(id.to_string())
            }
            _ => {
                let found = Diagnostic::error(item.span, "`forget` takes resources and roles");
                self.sink.add(found.with_help("write KIND[NAME], role:ROLE or role:ROLE/NAME"));
                None
            }
        }
    }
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
        frames.push(frame.parent.map_or((default, Arc::default()), |(outer, placed)| {
            let role = &walk.source.roles[frame.role];
            let (around, roles) = &frames[outer];
            let own = [format!("role:{}", role.name), format!("role:{}/{}", role.name, frame.name)];
            let when = walk.placed[placed].declaration.gone.or(role.gone).unwrap_or(*around);
            (when, roles.iter().cloned().chain(own).collect())
        }));
    }

    policy.resources.reserve(walk.placed.len());
    let mut rules: Vec<(&FullRule, UndoWhen, &Arc<[String]>)> = Vec::new();
    for placed in &walk.placed {
        let (around, roles) = &frames[placed.frame];
        let when = placed.declaration.gone.unwrap_or(*around);
        for item in placed.expanded.items.iter() {
            match &item.made {
                Made::Resource(spec) if !is_hidden(spec) => {
                    let new = || UndoTerms { when, roles: roles.clone() };
                    let terms = policy.resources.entry(spec.id.clone()).or_insert_with(new);
                    terms.when = terms.when.min(when);
                    if !roles.iter().all(|role| terms.roles.contains(role)) {
                        let all: BTreeSet<&String> = terms.roles.iter().chain(&**roles).collect();
                        terms.roles = all.into_iter().cloned().collect();
                    }
                }
                Made::Rule(rule) if rules.len() < RULES_MAX => {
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
