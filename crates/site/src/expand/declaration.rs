//! A compiled declaration of a site: a resource, an edge, a collect rule or the use of a role.

use std::sync::Arc;

use super::expanded::Expanded;
use super::form::{Form, Purpose, Shape, Usage};
use super::hosts::Selector;
use super::links::Relation;
use super::mcl::script::Script;
use crate::yaml::keys::CONTROL_KEYS;
use crate::yaml::tree::node::Entry;
use quorate_base::diag::Span;
use quorate_base::spec::UndoWhen;
use quorate_kinds::kind::{self, Kind};
use quorate_template::Read;

/// The fields that name input files.
const INPUTS: [&str; 7] =
    ["source", "template", "fragments", "input", "inputs", "script", "key_file"];

pub(super) struct Declaration {
    pub(super) kind: DeclarationKind,
    pub(super) span: Span,
    pub(super) selector: Option<Selector>,
    pub(super) body: Body,
    pub(super) gone: Option<UndoWhen>,
}

/// Which part of the language a declaration belongs to.
#[derive(Clone, Copy)]
pub(super) enum DeclarationKind {
    Resource(&'static Kind),
    Edge,
    /// A collect rule, with its index in its file.
    Rule(usize),
    /// The use of the role with this index.
    Use(usize),
    /// The list `refresh` of a role.
    Refresh,
    /// An item of `assert`.
    Assertion,
    /// A whole program.
    Mcl,
}

pub(super) enum Body {
    /// A resource without templates and edges is read once, and all hosts share it.
    Fixed(Arc<Expanded>),
    Templated(Box<TemplatedBody>),
    Mcl(Box<Script>),
}

/// A declaration that is filled for each host.
pub(super) struct TemplatedBody {
    pub(super) for_each: Option<Form>,
    /// The value of `if`.
    pub(super) condition: Option<Form>,
    pub(super) links: Vec<(Relation, Form)>,
    /// A map with all other keys.
    pub(super) form: Form,
    /// The inputs, without duplicates. The result changes only if one of them does.
    pub(super) inputs: Vec<Read>,
}

impl Declaration {
    pub(super) fn script(&self) -> Option<&Script> {
        if let Body::Mcl(script) = &self.body { Some(script) } else { None }
    }

    /// Whether this is a whole program in mcl, the language of mgmt.
    pub(super) fn is_mcl(&self) -> bool {
        self.script().is_some()
    }

    pub(super) fn inputs(&self) -> &[Read] {
        match &self.body {
            Body::Fixed(_) => &[],
            Body::Templated(templated) => &templated.inputs,
            Body::Mcl(script) => &script.inputs,
        }
    }

    pub(super) fn kind_name(&self) -> Option<&'static str> {
        if let DeclarationKind::Resource(kind) = self.kind { Some(kind.name()) } else { None }
    }

    pub(super) fn role(&self) -> Option<usize> {
        if let DeclarationKind::Use(role) = self.kind { Some(role) } else { None }
    }
}

impl TemplatedBody {
    pub(super) fn field(&self, key: &str) -> Option<&Form> {
        field_of(&self.form, key)
    }

    pub(super) fn forms(&self) -> impl Iterator<Item = &Form> {
        let links = self.links.iter().map(|(_, form)| form);
        self.for_each.iter().chain(&self.condition).chain(links).chain([&self.form])
    }
}

pub(super) fn field_of<'f>(map: &'f Form, key: &str) -> Option<&'f Form> {
    let Shape::Map(fields) = &map.shape else { return None };
    fields.iter().find(|field| field.key == key).map(|field| &field.form)
}

pub(super) fn is_common(entry: &Entry) -> bool {
    &*entry.key.text == "hosts" || CONTROL_KEYS.contains(&&*entry.key.text)
}

pub(super) fn own(entries: &[Entry]) -> impl Iterator<Item = &Entry> {
    entries.iter().filter(|entry| !is_common(entry))
}

pub(super) fn structure(key: &str) -> Purpose {
    Purpose::new(key, Usage::Structure)
}

/// The purpose of a key that may be a field of `kind`.
pub(super) fn purpose_in(kind: Option<&'static Kind>, key: &str) -> Purpose {
    let kind = kind.filter(|kind| {
        !kind.places().contains(&key) && !INPUTS.contains(&key) && key != kind::VALIDATE
    });
    let field = kind.and_then(|kind| Some((kind, kind.fields().iter().find(|it| it.name == key)?)));
    Purpose::new(key, field.map_or(Usage::Structure, |(kind, field)| Usage::Field(kind, field)))
}
