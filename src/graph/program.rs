//! The input of a graph: the content of a file, and the resources from other hosts.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use super::inputs;
use crate::diag::{Diagnostic, Severity, Span};
use crate::ident::{HostName, ResourceId};
use crate::kind::{self, FieldError, Kind, Resource};
use crate::matching::{ThisHost, is_among};
use crate::spec::{CollectRule, Export, Fields, HostSelector, Meta, ReceiveSpec};

/// The built resource, if the kind has already built it from its fields.
///
/// It is passed on with the resource from the text to the graph, so that it is built only once. If
/// a copy of the resource gets other fields, it is built again. The built resource depends only on
/// the fields, so it is not compared.
#[derive(Clone, Default)]
pub struct Built(Option<(Fields, Arc<dyn Resource>)>);

impl Built {
    /// Stores the resource that a kind built from these fields.
    pub fn new(fields: &Fields, resource: Arc<dyn Resource>) -> Self {
        Built(Some((fields.clone(), resource)))
    }

    /// The built resource, if it was built from exactly these fields.
    pub fn of(&self, fields: &Fields) -> Option<&Arc<dyn Resource>> {
        self.0.as_ref().filter(|(of, _)| of.is_copy_of(fields)).map(|(_, resource)| resource)
    }
}

impl PartialEq for Built {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Built {}

impl fmt::Debug for Built {
    /// Omits the resource, because it may contain sealed data.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Built").field(&self.0.is_some()).finish()
    }
}

/// A mistake that a kind found in a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldMistake {
    /// The field with the mistake, or `None` if it concerns the whole resource.
    pub field: Option<&'static str>,
    /// The message. Its position is the value of the field, or else the name of the resource.
    pub diagnostic: Diagnostic,
}

/// One resource as declared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceSpec {
    /// Kind and name, without the export mark `@@`.
    pub id: ResourceId,
    /// The kind's own fields.
    pub fields: Fields,
    /// Its meta parameters.
    pub meta: Arc<Meta>,
    /// Fields whose values other resources send, by field.
    pub receives: BTreeMap<String, ReceiveSpec>,
    /// Its export settings, if it is published.
    pub export: Option<Export>,
    /// The hosts on which it exists. `None` means all hosts.
    pub hosts: Option<Arc<HostSelector>>,
    /// The position of its name in the file.
    pub span: Span,
    /// The positions of field values in the file, if the fields come from there.
    pub field_spans: Vec<(&'static str, Span)>,
    /// The built resource. Empty if the resource is only exported.
    pub built: Built,
}

impl ResourceSpec {
    /// The position of this field's value in the file, or else that of the resource's name.
    pub fn place(&self, field: Option<&str>) -> Span {
        let mut places = self.field_spans.iter();
        let found = places.find(|(name, _)| Some(*name) == field);
        found.map_or(self.span, |(_, span)| *span)
    }

    /// Builds the resource and stores the result. Returns every mistake that the kind finds in the
    /// fields, and none if the kind is unknown. A resource with `hosts` is not stored but built
    /// again when needed. Otherwise, a file for a whole site would keep the resources of all hosts
    /// in memory.
    pub fn build(&mut self, kinds: &[&Kind]) -> Vec<FieldMistake> {
        let Some(kind) = find(kinds, &self.id) else { return Vec::new() };
        // A relative path is valid, but the resource needs the absolute one: see `locate`.
        let provisional = inputs::provisional(kind, &self.fields);
        match self.build_as(kind, provisional.as_ref().unwrap_or(&self.fields)) {
            Ok(resource) => {
                if self.hosts.is_none() && provisional.is_none() {
                    self.built = Built::new(&self.fields, resource);
                }
                Vec::new()
            }
            Err(found) => found.into_iter().map(|mistake| self.located(mistake)).collect(),
        }
    }

    /// The built resource. Builds it now if that has not happened yet.
    pub(super) fn built_with(&self, kinds: &[&Kind]) -> Result<Arc<dyn Resource>, Vec<Diagnostic>> {
        if let Some(built) = self.built.of(&self.fields) {
            return Ok(Arc::clone(built));
        }
        let Some(kind) = find(kinds, &self.id) else {
            let message = format!("{}: unknown kind `{}`", self.id, self.id.kind());
            return Err(vec![Diagnostic::error(self.span, message)]);
        };
        let located = |mistake| self.located(mistake).diagnostic;
        let built = self.build_as(kind, &self.fields);
        built.map_err(|found| found.into_iter().map(located).collect())
    }

    /// Builds the resource from these fields. If a required field has not been received yet,
    /// returns a placeholder that waits for the value.
    fn build_as(&self, kind: &Kind, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
        kind.build(&self.id, fields).or_else(|found| {
            let awaited = |one: &FieldError| {
                let field = one.field.filter(|field| !self.fields.contains_key(field))?;
                self.receives.get(field).map(|receive| (field, &receive.receive))
            };
            match found.iter().map(awaited).collect::<Option<Vec<_>>>().as_deref() {
                Some([(field, one), ..]) => Ok(kind::unfilled(field, &one.from, &one.key)),
                _ => Err(found.into_iter().filter(|one| awaited(one).is_none()).collect()),
            }
        })
    }

    /// The warnings of its kind about its fields.
    pub fn doubts(&self, kinds: &[&Kind]) -> Vec<Diagnostic> {
        let Some(kind) = find(kinds, &self.id) else { return Vec::new() };
        let found = kind.doubts(&self.id, &self.fields).into_iter();
        let warning =
            |doubt| Diagnostic { severity: Severity::Warning, ..self.located(doubt).diagnostic };
        found.map(warning).collect()
    }

    fn located(&self, mistake: FieldError) -> FieldMistake {
        let FieldError { field, message, help } = mistake;
        let as_written = |text: String| text.replace(inputs::SOMEWHERE, "");
        let (message, help) = (as_written(message), help.map(as_written));
        let found = Diagnostic::error(self.place(field), format!("{}: {message}", self.id));
        FieldMistake { field, diagnostic: Diagnostic { help, ..found } }
    }

    /// Whether it exists on this host.
    pub fn exists_on(&self, host: &ThisHost) -> bool {
        self.hosts.as_ref().is_none_or(|hosts| is_among(hosts, &host.host, &host.labels))
    }
}

fn find<'a>(kinds: &[&'a Kind], id: &ResourceId) -> Option<&'a Kind> {
    kinds.iter().copied().find(|kind| kind.name() == id.kind())
}

/// One edge as declared: `from` runs first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EdgeSpec {
    /// A label. It need not be unique.
    pub name: Option<String>,
    /// Runs first.
    pub from: ResourceId,
    /// Runs after `from` succeeded.
    pub to: ResourceId,
    /// A change in `from` refreshes `to`.
    pub notify: bool,
    /// The position of `from` in the file.
    pub from_span: Span,
    /// The position of `to` in the file.
    pub to_span: Span,
}

/// The content of a whole file.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Program {
    /// The name of the graph.
    pub name: String,
    /// All resources in file order, exported ones included.
    pub resources: Vec<ResourceSpec>,
    /// All edges in file order.
    pub edges: Vec<EdgeSpec>,
    /// All collect rules in file order.
    pub collect: Vec<CollectRule>,
}

impl Program {
    /// The program without parts that exist on other hosts only.
    pub fn on_host(&self, host: &ThisHost) -> Cow<'_, Program> {
        let rule = |one: &CollectRule| match one {
            CollectRule::Legacy { .. } => true,
            CollectRule::Full(rule) => {
                rule.hosts.as_ref().is_none_or(|hosts| is_among(hosts, &host.host, &host.labels))
            }
        };
        if self.resources.iter().all(|one| one.exists_on(host)) && self.collect.iter().all(rule) {
            return Cow::Borrowed(self);
        }
        let mut program = self.clone();
        program.resources.retain(|one| one.exists_on(host));
        program.resources.shrink_to_fit();
        program.collect.retain(rule);
        Cow::Owned(program)
    }

    /// A name in a list of hosts that differs from the name of this host only in upper and lower
    /// case.
    pub fn name_in_other_case(&self, host: &ThisHost) -> Option<&str> {
        let rules = self.collect.iter().filter_map(|one| match one {
            CollectRule::Full(rule) => rule.hosts.as_ref(),
            CollectRule::Legacy { .. } => None,
        });
        let lists = self.resources.iter().filter_map(|one| one.hosts.as_deref()).chain(rules);
        let own = host.host.as_str();
        let others = lists.filter(|hosts| !is_among(hosts, &host.host, &host.labels));
        others.into_iter().find_map(|hosts| match hosts {
            HostSelector::Names(names) => {
                names.iter().map(String::as_str).find(|name| name.eq_ignore_ascii_case(own))
            }
            HostSelector::Labels(_) => None,
        })
    }
}

/// A resource collected from other hosts, after rules and consents were applied.
#[derive(Clone, PartialEq, Eq)]
pub struct Collected {
    /// Its kind, and its name on this host.
    pub id: ResourceId,
    /// Its fields, as the collect rule has rewritten them.
    pub fields: Fields,
    /// Its meta parameters. They come from the rule, never from the exporting host.
    pub meta: Arc<Meta>,
    /// The exporting hosts; several if they agree.
    pub from: Vec<HostName>,
    /// The ID of the rule that collected the resource, unless it is a legacy rule.
    pub rule: Option<Arc<str>>,
    /// The directory that the resource is confined to, if any. The path is clean and absolute.
    pub within: Option<Arc<Path>>,
    /// Whether its export was withdrawn. Its fields then undo the resource, and are applied once.
    pub gone: bool,
    /// The built resource.
    pub built: Built,
}

impl Collected {
    /// The built resource. Builds it now if that has not happened yet. The error is empty if the
    /// kind is unknown.
    pub(super) fn built_with(&self, kinds: &[&Kind]) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
        match self.built.of(&self.fields) {
            Some(built) => Ok(Arc::clone(built)),
            None => find(kinds, &self.id).ok_or_else(Vec::new)?.build(&self.id, &self.fields),
        }
    }
}

impl fmt::Debug for Collected {
    /// Omits the values, because they may have been sealed.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Collected")
            .field("id", &self.id)
            .field("fields", &self.fields.keys().collect::<Vec<_>>())
            .field("from", &self.from)
            .field("rule", &self.rule)
            .field("within", &self.within)
            .finish_non_exhaustive()
    }
}
