//! The inputs for compiling a graph: the parsed graph file and the collected resources.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use super::inputs;
use quorate_base::diag::{Diagnostic, Severity, Span};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::{Export, Fields, HostSelector, Meta, ReceiveSpec, Value};
use quorate_kinds::kind::{self, FieldError, Kind, Resource};
use quorate_template::matching::{Scope, Template, ThisHost, Vars, is_among};
use quorate_template::{CollectRule, FullRule};

/// A cache for the runnable [`Resource`] that is built from a resource's fields.
///
/// The cache is passed from the parser to the graph, so that each resource is built only once.
/// Changing the fields invalidates the cache. `==` ignores the cache, because its content depends
/// only on the fields.
#[derive(Clone, Default)]
pub struct Built(Option<(Fields, Arc<dyn Resource>)>);

impl Built {
    /// Caches a resource together with the fields that it was built from.
    pub fn new(fields: &Fields, resource: Arc<dyn Resource>) -> Self {
        Built(Some((fields.clone(), resource)))
    }

    /// Returns the cached resource. Returns `None` if the cache is empty, or if the cached resource
    /// was built from different fields.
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
    /// Omits the resource, because it may contain decrypted secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Built").field(&self.0.is_some()).finish()
    }
}

/// A mistake that was found while validating a resource's fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldMistake {
    /// The field with the mistake, or `None` if the mistake concerns the whole resource.
    pub field: Option<&'static str>,
    /// The message, with the position of the field's value in the graph file. If the field has no
    /// position, the position of the resource's name is used.
    pub diagnostic: Diagnostic,
}

/// One resource as declared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceSpec {
    /// Kind and name, without the export mark `@@`.
    pub id: ResourceId,
    /// The fields that are specific to the resource's kind.
    pub fields: Fields,
    /// The resource's meta parameters.
    pub meta: Arc<Meta>,
    /// The fields that receive their values from other resources (`recv`), by field name.
    pub receives: BTreeMap<String, ReceiveSpec>,
    /// The export settings, if the resource is exported.
    pub export: Option<Export>,
    /// The hosts that this declaration applies to. `None` means all hosts.
    pub hosts: Option<Arc<HostSelector>>,
    /// The position of the resource's name in the graph file.
    pub span: Span,
    /// The positions of the field values in the graph file. Empty if the resource does not come
    /// from a graph file.
    pub field_spans: Vec<(&'static str, Span)>,
    /// Caches the runnable [`Resource`] that was created from the fields. Empty if the resource is
    /// only exported.
    pub built: Built,
}

impl ResourceSpec {
    /// The `noop` that takes the place of a hidden export in the order of a site.
    pub fn ordering_noop_id(&self) -> ResourceId {
        ResourceId::new("noop", format!("export of {} {}", self.id.kind(), self.id.name()))
    }

    /// Returns the position of this field's value, or of the resource's name if the field has no
    /// position.
    pub fn place(&self, field: Option<&str>) -> Span {
        let mut places = self.field_spans.iter();
        let found = places.find(|(name, _)| Some(*name) == field);
        found.map_or(self.span, |(_, span)| *span)
    }

    /// Builds the resource, and returns all mistakes in its fields. Does nothing if the kind is
    /// unknown; `built_with` reports that error.
    ///
    /// The built resource is cached, with two exceptions. A resource with relative input paths is
    /// not cached, because those paths are not resolved yet. A resource with a `hosts` selector is
    /// not cached either. Such a resource may be meant only for other hosts, so caching it could
    /// waste memory.
    pub fn build(&mut self, kinds: &[&Kind]) -> Vec<FieldMistake> {
        let Some(kind) = find(kinds, &self.id) else { return Vec::new() };
        // Replace relative paths with placeholders, then validate the fields. `locate` sets the
        // real paths later.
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

    /// Returns the runnable [`Resource`] for this declaration. If none is cached, builds it from
    /// the fields.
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

    /// Builds the resource from these fields. A required field may get its value later, through
    /// `recv`. In that case, returns a placeholder resource that waits for the value.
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

    /// Returns the warnings about this resource's fields.
    pub fn warnings(&self, kinds: &[&Kind]) -> Vec<Diagnostic> {
        let Some(kind) = find(kinds, &self.id) else { return Vec::new() };
        kind.warnings(&self.id, &self.fields).into_iter().map(|found| self.warning(found)).collect()
    }

    /// Like [`ResourceSpec::warnings`], for a resource of a site. There, such a field is a mistake.
    /// Its braces were templates, so they get no warning.
    pub fn expanded_warnings(&self, kind: &Kind) -> Vec<Diagnostic> {
        let mistake = |found| Diagnostic { severity: Severity::Mistake, ..self.warning(found) };
        let export = self.export.as_ref().and_then(|_| kind.warning_about_export());
        let mistakes = (kind.warnings)(&self.id, &self.fields).into_iter().map(mistake);
        mistakes.chain(export.map(|found| self.warning(found))).collect()
    }

    /// Warns where the templates of the export give this host a result that cannot be meant.
    pub fn export_surprises(&self, me: &ThisHost) -> Vec<String> {
        let Some(terms) = self.export.as_ref().map(|export| &export.terms) else {
            return Vec::new();
        };
        let fields = terms.set.values().filter_map(|value| match value {
            Value::Str(text) => Some(("set", text)),
            _ => None,
        });
        let mut found = Vec::new();
        for (key, text) in fields.chain(terms.name.iter().map(|name| ("as", name))) {
            if text.contains('{')
                && let Ok(template) = Template::new(text, Scope::Host)
            {
                let surprises = template.render(&Vars::of_host(me)).surprises.into_iter();
                found.extend(surprises.map(|it| format!("in `export.{key}`, {}", it.message)));
            }
        }
        found
    }

    /// Whether the resource only stands in for one whose fields are not known.
    pub fn is_stand_in(&self) -> bool {
        self.fields.contains_key(kind::WAITS)
    }

    /// Returns the warnings about exporting this resource.
    pub fn export_warnings(&self, kinds: &[&Kind], export: &Export) -> Vec<Diagnostic> {
        let Some(kind) = find(kinds, &self.id) else { return Vec::new() };
        let found = kind.export_warnings(&self.id, &self.fields, export);
        found.into_iter().map(|found| self.warning(found)).chain(self.unsent_inputs(kind)).collect()
    }

    fn warning(&self, found: FieldError) -> Diagnostic {
        Diagnostic { severity: Severity::Warning, ..self.located(found).diagnostic }
    }

    fn located(&self, mistake: FieldError) -> FieldMistake {
        let FieldError { field, message, help } = mistake;
        let as_written = |text: String| text.replace(inputs::SOMEWHERE, "");
        let (message, help) = (as_written(message), help.map(as_written));
        let found = Diagnostic::error(self.place(field), format!("{}: {message}", self.id));
        FieldMistake { field, diagnostic: Diagnostic { help, ..found } }
    }

    /// Whether the resource's `hosts` selector includes this host.
    pub fn exists_on(&self, host: &ThisHost) -> bool {
        self.hosts.as_ref().is_none_or(|hosts| is_among(hosts, &host.host, &host.labels))
    }
}

fn find<'a>(kinds: &[&'a Kind], id: &ResourceId) -> Option<&'a Kind> {
    kinds.iter().copied().find(|kind| kind.name() == id.kind())
}

/// A declared edge, which makes one resource run before another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EdgeSpec {
    /// The edge's name. It need not be unique.
    pub name: Option<String>,
    /// The resource that runs first.
    pub from: ResourceId,
    /// The resource that runs second, once the first resource has succeeded.
    pub to: ResourceId,
    /// Whether the resource `to` gets a refresh when the resource `from` makes a change.
    pub notify: bool,
    /// The position of `from` in the file.
    pub from_span: Span,
    /// The position of `to` in the file.
    pub to_span: Span,
}

/// A parsed graph file.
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
    /// For each `svc` and `exec` of a site, the lock that it has if it takes turns without `lock`.
    /// The name is the same on all hosts that get the resource from the same entry.
    pub default_locks: BTreeMap<ResourceId, String>,
}

impl Program {
    /// Returns the part of the program that applies on this host. A resource or rule is left out if
    /// its `hosts` selector excludes this host.
    pub fn on_host(&self, host: &ThisHost) -> Cow<'_, Program> {
        let rule = |one: &CollectRule| match one {
            CollectRule::Mgmt { .. } => true,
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

    /// The rules that are not in the short form.
    pub fn full_rules(&self) -> impl Iterator<Item = &Arc<FullRule>> {
        self.collect.iter().filter_map(|rule| match rule {
            CollectRule::Full(rule) => Some(rule),
            CollectRule::Mgmt { .. } => None,
        })
    }

    /// The resources that differ from those of `old`, if both programs have the same resources,
    /// edges and exports, and no rules.
    pub fn edited_since(&self, old: &Program) -> Option<Vec<ResourceSpec>> {
        let is_alike = (&self.name, self.resources.len(), &self.edges, &self.default_locks)
            == (&old.name, old.resources.len(), &old.edges, &old.default_locks);
        (is_alike && self.collect.is_empty() && old.collect.is_empty()).then_some(())?;
        let edited = self.resources.iter().zip(&old.resources).filter(|(new, old)| new != old);
        edited
            .map(|(new, old)| (new.id == old.id && new.export == old.export).then(|| new.clone()))
            .collect()
    }

    /// Searches the `hosts` lists for a name that differs from this host's name only in
    /// capitalisation. For example, returns `Web1` if this host is `web1`.
    pub fn name_in_other_case(&self, host: &ThisHost) -> Option<&str> {
        let rules = self.collect.iter().filter_map(|one| match one {
            CollectRule::Full(rule) => rule.hosts.as_ref(),
            CollectRule::Mgmt { .. } => None,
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

/// A resource that was collected from an export. The collect rule has already rewritten the
/// resource's fields, and has checked them against the rule's `allow` list.
#[derive(Clone, PartialEq, Eq)]
pub struct Collected {
    /// The resource's kind, and its name on this host.
    pub id: ResourceId,
    /// The resource's fields, including any changes that the collect rule made.
    pub fields: Fields,
    /// The resource's meta parameters. They come from the rule, never from the exporting host.
    pub meta: Arc<Meta>,
    /// The exporting hosts. Several hosts are listed if they export the same values.
    pub from: Vec<HostName>,
    /// The ID of the rule that collected the resource. `None` for a rule in mgmt's format.
    pub rule: Option<Arc<str>>,
    /// The directory that the resource is confined to, if any. The path is normalised and absolute.
    pub within: Option<Arc<Path>>,
    /// Whether the export was withdrawn. If so, the fields describe a removal, such as
    /// `state: absent` for a file. The agent applies this removal once.
    pub gone: bool,
    /// The built resource.
    pub built: Built,
}

impl Collected {
    /// Returns the runnable [`Resource`]. If none is cached, builds it from the fields. If the kind
    /// is unknown, returns `Err` with an empty list.
    pub(super) fn built_with(&self, kinds: &[&Kind]) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
        match self.built.of(&self.fields) {
            Some(built) => Ok(Arc::clone(built)),
            None => find(kinds, &self.id).ok_or_else(Vec::new)?.build(&self.id, &self.fields),
        }
    }
}

impl fmt::Debug for Collected {
    /// Omits the field values, because they may be decrypted secrets.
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
