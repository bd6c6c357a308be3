//! Reads the keys `gone`, `rollback`, `forget`, `undocmd` and `confirm`, and resolves them for a
//! host.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::declaration::Declaration;
use super::ends::Target;
use super::fill::{Made, is_hidden};
use super::form::node;
use super::read::{Reader, find};
use super::walk::Walk;
use crate::yaml::tree::node::{Data, Entry, Node};
use crate::yaml::{expect, scalar};
use quorate_base::diag::Diagnostic;
use quorate_base::ident::ResourceId;
use quorate_base::spec::{UndoPolicy, UndoTerms, UndoWhen};
use quorate_resources::kind;
use quorate_template::Value;

pub(super) const GONE: &str = "gone";
/// The keys of a site that this module reads.
pub(super) const KEYS: [&str; 5] = [GONE, "rollback", "forget", "undocmd", "confirm"];

/// What holds for the whole site.
#[derive(Default)]
pub(super) struct SiteUndo {
    /// For the resources without a `gone` of their own, of a use or of a role.
    default: Option<UndoWhen>,
    forget: BTreeSet<String>,
    /// Whether any file has a key or a field for undoing or validating.
    pub(super) is_used: bool,
    /// Whether `undocmd` is `confirm`. `None` if the site lacks that key.
    pub(super) demands_consent: Option<bool>,
    /// The value of `confirm`. `None` if the site lacks that key.
    pub(super) confirms: Option<bool>,
}

impl Reader<'_> {
    /// Reads a key that takes one of two words. Returns whether it has the second one.
    fn either(&mut self, entries: &[Entry], key: &str, [no, yes]: [&str; 2]) -> Option<bool> {
        self.undo.is_used |= entries.iter().any(|entry| &*entry.key.text == key);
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
        self.note_undo_fields(entries);
        let is_gone = |entry: &Entry| &*entry.key.text == GONE;
        if !entries.iter().any(is_gone) {
            return read(self, item);
        }
        let gone = self.gone(entries);
        let rest = entries.iter().filter(|entry| !is_gone(entry)).cloned().collect();
        Some(Declaration { gone, ..read(self, &node(item.span, Data::Map(rest)))? })
    }

    pub(super) fn note_undo_fields(&mut self, entries: &[Entry]) {
        self.undo.is_used |= entries.iter().any(|it| kind::UNDO_FIELDS.contains(&&*it.key.text));
    }

    pub(super) fn site_undo(&mut self, entries: &[Entry]) {
        let gone = self.gone(entries).filter(|gone| *gone == UndoWhen::Gone);
        let undoes = self.either(entries, "rollback", ["keep", "undo"]);
        if let (Some(_), Some(false), Some(value)) = (gone, undoes, find(entries, "rollback")) {
            let found =
                Diagnostic::error(value.span, "`rollback: keep` contradicts `gone: remove`");
            self.sink.add(found.with_help("write `rollback: undo`, or remove `gone`"));
        }
        if entries.iter().any(|entry| &*entry.key.text == "undocmd") {
            let confirms = self.either(entries, "undocmd", ["run", "confirm"]);
            self.undo.demands_consent = Some(confirms.unwrap_or_default());
        }
        self.read_confirm(entries);
        self.undo.default = gone.or((undoes == Some(true)).then_some(UndoWhen::RolledBack));
        self.undo.is_used |= entries.iter().any(|entry| &*entry.key.text == "forget");
        let Some(list) = find(entries, "forget") else { return };
        let items = match &list.data {
            Data::Scalar { .. } => std::slice::from_ref(list),
            _ => expect::list(list, "`forget`", "of resources and roles", &mut self.sink),
        };
        self.undo.forget = items.iter().filter_map(|item| self.forgotten(item)).collect();
    }

    fn read_confirm(&mut self, entries: &[Entry]) {
        let Some(Entry { value, .. }) = entries.iter().find(|it| &*it.key.text == "confirm") else {
            return;
        };
        let confirms = scalar::boolean("confirm", value, &mut self.sink).unwrap_or_default();
        self.undo.confirms = Some(confirms);

        if confirms
            && let Some(undocmd) = find(entries, "undocmd")
            && undocmd.text() == Some("run")
        {
            let found =
                Diagnostic::error(undocmd.span, "`undocmd: run` contradicts `confirm: true`");
            self.sink.add(found.with_help("remove one of the two"));
        }
    }

    fn forgotten(&mut self, item: &Node) -> Option<String> {
        self.is_literal("forget", item).then_some(())?;
        let text = scalar::text("forget", item, &mut self.sink)?;
        match Target::parse(&Value::Str(text), item.span) {
            Ok(Target::Role(role, None)) => Some(format!("role:{role}")),
            Ok(Target::Role(role, Some(name))) => Some(format!("role:{role}/{name}")),
            Ok(Target::Resource(id)) => {
                expect::kind(kind::all(), "", id.kind(), item.span, &mut self.sink)?;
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
    let confirms = walk.source.confirms();
    let mut policy = UndoPolicy {
        forget: site.forget.clone(),
        demands_consent: confirms || site.demands_consent.unwrap_or_default(),
        ..UndoPolicy::default()
    };
    let roles = walk.frames.iter().map(|frame| &walk.source.roles[frame.role]);
    policy.empty_roles =
        roles.filter(|it| it.is_empty).map(|it| format!("role:{}", it.name)).collect();
    if !site.is_used {
        return policy;
    }
    let mut frames: Vec<(Option<UndoWhen>, Arc<[String]>)> = Vec::new();
    for frame in &walk.frames {
        frames.push(frame.parent.map_or((site.default, Arc::default()), |(outer, placed)| {
            let role = &walk.source.roles[frame.role];
            let (around, roles) = &frames[outer];
            let own = [format!("role:{}", role.name), format!("role:{}/{}", role.name, frame.name)];
            let when = walk.placed[placed].declaration.gone.or(role.gone).or(*around);
            (when, roles.iter().cloned().chain(own).collect())
        }));
    }
    policy.resources.reserve(walk.placed.len());
    let mut silent = Vec::new();
    for placed in &walk.placed {
        let (around, roles) = &frames[placed.frame];
        let specs = placed.expanded.items.iter().filter_map(|item| match &item.made {
            Made::Resource(spec) if !is_hidden(spec) => Some(spec),
            _ => None,
        });
        let Some(when) = placed.declaration.gone.or(*around) else {
            silent.extend(specs.map(|spec| &spec.id));
            continue;
        };
        for spec in specs {
            let new = || UndoTerms { when, roles: roles.clone() };
            let terms = policy.resources.entry(spec.id.clone()).or_insert_with(new);
            terms.when = terms.when.min(when);
            if !roles.iter().all(|role| terms.roles.contains(role)) {
                let all: BTreeSet<&String> = terms.roles.iter().chain(&**roles).collect();
                terms.roles = all.into_iter().cloned().collect();
            }
        }
    }
    for &id in &silent {
        policy.resources.remove(id);
    }

    // A gathered file stays when its rule leaves the site, so only a rollback undoes it.
    for placed in &walk.placed {
        let (Some(UndoWhen::RolledBack | UndoWhen::Gone), roles) = &frames[placed.frame] else {
            continue;
        };
        for id in placed.expanded.items.iter().filter_map(|item| gathered_file(&item.made)) {
            if !policy.resources.contains_key(id) && !silent.contains(&id) {
                let terms = UndoTerms { when: UndoWhen::RolledBack, roles: roles.clone() };
                policy.resources.insert(id.clone(), terms);
                policy.gathered.insert(id.clone());
            }
        }
    }
    policy
}

fn gathered_file(made: &Made) -> Option<&ResourceId> {
    let Made::Rule(rule) = made else { return None };
    rule.gather.as_ref().map(|gather| &gather.id).filter(|id| id.kind() == "file")
}
