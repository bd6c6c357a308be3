//! Reads the keys `gone`, `rollback`, `forget`, `undocmd` and `confirm`. [`super::undo_policy`]
//! resolves them for a host.

use super::declaration::Declaration;
use super::form::node;
use super::links::Target;
use super::reader::{Reader, find};
use crate::yaml::tree::node::{Data, Entry, Node};
use crate::yaml::{expect, scalar};
use quorate_base::diag::Diagnostic;
use quorate_base::spec::UndoWhen;
use quorate_kinds::builtin;
use quorate_template::Value;

pub(super) const GONE: &str = "gone";
/// The keys of a site that this module reads.
pub(super) const KEYS: [&str; 5] = [GONE, "rollback", "forget", "undocmd", "confirm"];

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

    pub(super) fn read_undo_settings(&mut self, entries: &[Entry]) {
        let forgets = self.gone(entries) == Some(UndoWhen::Never);
        self.undo.default = Some(if forgets { UndoWhen::RolledBack } else { UndoWhen::Gone });
        self.settled_key(entries, "rollback", ["keep", "undo"], "a rollback always undoes");
        self.settled_key(entries, "undocmd", ["run", "confirm"], "it always needs confirmation");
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
