//! Applies a full collect rule to one export. The rule first checks that the kind is
//! allowed. It then renames the export, drops fields and sets fields. Finally, it checks the field
//! types and the path. A risky field must also be permitted by the rule's `allow` list.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::Trace;
use super::checks::{
    build, check_fields, consent_to_fields, consent_to_kind, fence, leaves, rights,
};
use super::export::{Candidate, OfferedExport, TemplateValues, names_in};
use super::outcome::held;
use crate::exports::records::record::shown;
use crate::exports::{HeldExport, ReasonCode};
use quorate_base::diag::without_details;
use quorate_base::ident::ResourceId;
use quorate_base::spec::rule::{Conflict, Take};
use quorate_base::spec::{Fields, Value};
use quorate_kinds::builtin::value::mark_secret;
use quorate_kinds::kind::{FieldType, Kind, KindPaths};
use quorate_template::matching::{
    Filter, Globs, Scope, Subject, Template, TemplateError, ThisHost, Vars, literal_prefix,
};
use quorate_template::{Bindings, FullRule};

/// A rule with compiled patterns and templates. It is compiled again only if the rule changes.
pub(super) struct CompiledRule {
    /// The rule as the file declares it.
    pub(super) declared: Arc<FullRule>,
    pub(super) filter: Filter,
    name: Option<Template>,
    set: Vec<(String, FieldTemplate)>,
    /// Whether the templates read a secret or an output of the site.
    has_hidden_values: bool,
    /// Whether the content that the rule sets has a private value of the site.
    pub(super) has_private_content: bool,
    pub(super) gather: Option<Vec<(String, FieldTemplate)>>,
    /// The directory that all paths must stay inside, if the rule names one.
    within: Option<String>,
    /// The rule's target directory, as a normalised path. The resources that this rule collects can
    /// access only files below this directory.
    pub(super) fence: Option<Arc<Path>>,
    /// Host name patterns, in order of preference. If exports conflict, the export from the most
    /// preferred host wins.
    pub(super) preferred: Option<Globs>,
}

/// The value that a collect rule sets for a field. Each string in the value is a template,
/// including strings inside lists and maps.
pub(super) enum FieldTemplate {
    Is(Value),
    Text(Template),
    List(Vec<FieldTemplate>),
    Map(Vec<(String, FieldTemplate)>),
}

impl CompiledRule {
    pub(super) fn new(rule: &Arc<FullRule>) -> Result<Self, String> {
        #[cfg(test)]
        super::tests::COMPILED.with(|count| count.set(count.get() + 1));
        let bindings = rule.bindings.as_ref();
        let settings = |all: &BTreeMap<String, Value>, scope| {
            let one = |(name, value): (&String, &Value)| {
                Ok((name.clone(), FieldTemplate::new(value, scope, bindings)?))
            };
            all.iter().map(one).collect::<Result<Vec<_>, String>>()
        };
        let name = rule.name.as_ref().map(|name| Template::of_rule(name, Scope::Export, bindings));
        let name = name.transpose()?;
        // A list has the same `gather` as its rule, but only that rule fills it in.
        let gather = rule.gather.as_ref().map(|gather| match rule.list_of {
            Some(_) => Ok(Vec::new()),
            None => settings(&gather.fields, rule.gather_scope()),
        });
        Ok(CompiledRule {
            filter: Filter::of_rule(&rule.filter, bindings)?,
            name,
            set: settings(&rule.set, Scope::Export)?,
            has_hidden_values: bindings.is_some_and(|bindings| bindings.is_hidden),
            has_private_content: bindings.is_some_and(|bindings| bindings.is_private),
            gather: gather.transpose()?,
            within: within(rule).map(str::to_owned),
            fence: within(rule).and_then(fence),
            preferred: match &rule.conflict {
                Conflict::Prefer(globs) => Globs::new(globs).ok(),
                Conflict::Hold | Conflict::Newest => None,
            },
            declared: Arc::clone(rule),
        })
    }

    /// Whether this compiled rule comes from `rule`. The position of the rule in the graph file is
    /// ignored.
    pub(super) fn is_of(&self, rule: &Arc<FullRule>) -> bool {
        let same = |rule: &FullRule| {
            self.declared.id == rule.id
                && *self.declared == FullRule { span: self.declared.span, ..rule.clone() }
        };
        Arc::ptr_eq(&self.declared, rule) || same(rule)
    }

    /// The first warning of a template for any export so far. It stays until the rule changes.
    pub(super) fn warning(&self) -> Option<&'static str> {
        let mut fields = self.set.iter().chain(self.gather.iter().flatten());
        let found = fields.find_map(|(_, field)| field.warning());
        found.or_else(|| self.filter.warning()).or_else(|| self.name.as_ref()?.warning())
    }

    /// Hides the reason why a resource cannot be built, if it could quote a secret or an output.
    pub(super) fn hide(&self, (code, text): (ReasonCode, String)) -> (ReasonCode, String) {
        let hidden = || without_details(None, "a secret or an output");
        (code, if self.has_hidden_values { hidden() } else { text })
    }

    /// Checks that the resource's paths are inside the rule's target directory. `given` holds the
    /// fields that the exporting host chose.
    pub(super) fn contains(
        &self,
        kind: &Kind,
        id: &ResourceId,
        (given, fields): (&Fields, &Fields),
    ) -> Result<(), (ReasonCode, String)> {
        let Some(paths) = &kind.paths else { return Ok(()) };
        let Some(within) = &self.within else {
            let text = "the rule has no target directory; set one with `within`";
            return Err((ReasonCode::Xc04, text.to_owned()));
        };
        for path in (paths.of)(id, fields) {
            if leaves(&path, within) {
                let text = format!("the path {} is outside {within}", shown(&path));
                return Err((ReasonCode::Xc04, text));
            }
            // If the rule sets the path, its author decides whether that may be the target
            // directory itself.
            if !self.declared.set.contains_key("path") {
                rights(&path, within, given)?;
            }
        }
        Ok(())
    }
}

/// The names that the resource kinds use for their path field.
const PLACES: [&str; 2] = ["path", "file"];

/// The directory to which the rule confines its resources. The directory comes from the rule's
/// `within` setting, with the `into` setting as a fallback. Without either, the directory is taken
/// from the path template: `/srv/{{ name }}` gives `/srv/`.
pub(super) fn within(rule: &FullRule) -> Option<&str> {
    let set = rule.gather.as_ref().map_or(&rule.set, |gather| &gather.fields);
    let place = || PLACES.iter().find_map(|place| set.get(*place));
    rule.within.as_deref().or(rule.into.as_deref()).or_else(|| match place() {
        Some(Value::Str(path)) => literal_prefix(path),
        _ => None,
    })
}

/// If the rule sets the path, an exported field such as `dirname` could still override that path.
/// Returns the names of those fields, so that the caller can remove them from the export. The list
/// is empty if the rule sets no path.
fn moot(kind: &Kind, set: &BTreeMap<String, Value>) -> Vec<&'static str> {
    match &kind.paths {
        Some(KindPaths { field: Some(field), rivals, .. }) if set.contains_key(*field) => {
            rivals.iter().filter(|rival| !set.contains_key(**rival)).copied().collect()
        }
        _ => Vec::new(),
    }
}

/// Why the template of a field has no result.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RenderError {
    /// The error can be shown.
    Open(TemplateError),
    /// The details are left out, because they could reveal a sealed value.
    Hidden { code: ReasonCode, field: String },
}

impl RenderError {
    /// The name that the template has missed, if an export could have supplied it.
    pub(super) fn missing_from_export(&self) -> Option<&str> {
        match self {
            RenderError::Open(error) => error.missing_from_export(),
            RenderError::Hidden { .. } => None,
        }
    }

    /// The reason for rejecting an export. If it lacks a name, the reason lists those that it has.
    fn about(self, export: &Subject<'_>) -> (ReasonCode, String) {
        let lacks_name = self.missing_from_export().is_some();
        let (code, mut text) = self.into();
        if lacks_name {
            text = format!("{text}; {}", names_in(export));
        }
        (code, text)
    }
}

impl From<RenderError> for (ReasonCode, String) {
    fn from(error: RenderError) -> Self {
        match error {
            RenderError::Open(error) => (code_of(&error), error.to_string()),
            RenderError::Hidden { code, field } => {
                (code, without_details(Some(&field), "a sealed value"))
            }
        }
    }
}

fn code_of(error: &TemplateError) -> ReasonCode {
    match error {
        TemplateError::Segment(_) => ReasonCode::Xc04,
        _ => ReasonCode::Xc05,
    }
}

impl FieldTemplate {
    fn new(value: &Value, scope: Scope, bindings: Option<&Arc<Bindings>>) -> Result<Self, String> {
        Ok(match value {
            Value::Str(text) => FieldTemplate::Text(Template::of_rule(text, scope, bindings)?),
            Value::List(items) => FieldTemplate::List(
                items
                    .iter()
                    .map(|item| FieldTemplate::new(item, scope, bindings))
                    .collect::<Result<_, _>>()?,
            ),
            Value::Map(entries) => FieldTemplate::Map(
                entries
                    .iter()
                    .map(|(key, value)| {
                        Ok((key.clone(), FieldTemplate::new(value, scope, bindings)?))
                    })
                    .collect::<Result<_, String>>()?,
            ),
            value => FieldTemplate::Is(value.clone()),
        })
    }

    /// Whether the template uses no data from exports.
    pub(super) fn is_literal(&self) -> bool {
        match self {
            FieldTemplate::Is(_) => true,
            FieldTemplate::Text(template) => template.is_literal(),
            FieldTemplate::List(items) => items.iter().all(FieldTemplate::is_literal),
            FieldTemplate::Map(entries) => entries.iter().all(|(_, value)| value.is_literal()),
        }
    }

    fn warning(&self) -> Option<&'static str> {
        match self {
            FieldTemplate::Is(_) => None,
            FieldTemplate::Text(template) => template.warning(),
            FieldTemplate::List(items) => items.iter().find_map(FieldTemplate::warning),
            FieldTemplate::Map(entries) => entries.iter().find_map(|(_, value)| value.warning()),
        }
    }

    /// Renders the template as the value of `field`. The resource kind determines the field's type.
    pub(super) fn value(
        &self,
        kind: &Kind,
        field: &str,
        vars: &Vars<'_>,
    ) -> Result<Value, TemplateError> {
        let ty = kind.fields().iter().find(|one| one.name == field).map(|one| one.ty);
        match (self, ty) {
            (FieldTemplate::Text(template), _) if kind.places().contains(&field) => {
                template.path(vars).map(Value::Str)
            }
            (FieldTemplate::Text(template), Some(FieldType::Str)) => {
                template.text(vars).map(Value::Str)
            }
            _ => self.any(vars),
        }
    }

    /// Like [`FieldTemplate::value`], for templates that may use sealed (encrypted) values from an
    /// export. Errors do not reveal the sealed values.
    pub(super) fn value_of(
        &self,
        kind: &Kind,
        field: &str,
        seen: &TemplateValues<'_>,
    ) -> Result<Value, RenderError> {
        self.value(kind, field, seen.of(kind, field)).map_err(|error| {
            let may_quote = !matches!(error, TemplateError::Limit(_));
            if may_quote && seen.hides(kind, field) && !self.is_literal() {
                RenderError::Hidden { code: code_of(&error), field: field.to_owned() }
            } else {
                RenderError::Open(error)
            }
        })
    }

    fn any(&self, vars: &Vars<'_>) -> Result<Value, TemplateError> {
        Ok(match self {
            FieldTemplate::Is(value) => value.clone(),
            FieldTemplate::Text(template) => template.value(vars)?,
            FieldTemplate::List(items) => {
                Value::List(items.iter().map(|item| item.any(vars)).collect::<Result<_, _>>()?)
            }
            FieldTemplate::Map(entries) => Value::Map(
                entries
                    .iter()
                    .map(|(key, value)| Ok((key.clone(), value.any(vars)?)))
                    .collect::<Result<_, TemplateError>>()?,
            ),
        })
    }
}

/// Checks that this host can read the export's fields. Used for rules with `gather`, which combine
/// several exports into one resource.
pub(super) fn gathers(rule: &CompiledRule, one: &OfferedExport<'_>) -> Result<(), HeldExport> {
    let address = &one.export.address;
    one.fields().map(drop).map_err(|(code, text)| {
        held(address.id(), &address.from, code, &text, Some(&rule.declared))
    })
}

/// Applies the rule to an export. Returns the resulting resource, or the reason why the rule
/// rejects the export. The resource is only a candidate, because it may still conflict with another
/// resource.
pub(super) fn take(
    rule: &Arc<CompiledRule>,
    one: &OfferedExport<'_>,
    me: &ThisHost,
    trace: &mut Trace,
) -> Result<Candidate, HeldExport> {
    let address = &one.export.address;
    let refuse = |id: ResourceId, (code, text): (ReasonCode, String)| {
        held(id, &address.from, code, &text, Some(&rule.declared))
    };
    consent_to_kind(&rule.declared, one).map_err(|why| refuse(address.id(), why))?;
    one.fields().map_err(|why| refuse(address.id(), why))?;
    // The export's data must be copied to build the template variables. Skip that work if the rule
    // has no templates to render, that is, if both `name` and `set` are absent.
    let seen = match rule.name.is_none() && rule.set.is_empty() {
        true => TemplateValues { open: Vars::of_host(me), opened: None },
        false => one.seen(me),
    };
    let id = match &rule.name {
        None => address.id(),
        Some(name) => {
            let name = name.text(&seen.open).map_err(|error| {
                refuse(address.id(), RenderError::Open(error).about(&one.subject()))
            })?;
            ResourceId::new(address.kind.as_str(), name)
        }
    };
    make(rule, one, &id, &seen, trace).map_err(|why| refuse(id, why))
}

fn make(
    rule: &Arc<CompiledRule>,
    one: &OfferedExport<'_>,
    id: &ResourceId,
    seen: &TemplateValues<'_>,
    trace: &mut Trace,
) -> Result<Candidate, (ReasonCode, String)> {
    let (kind, said) = (one.kind, &rule.declared);
    if id.name().is_empty() {
        return Err((
            ReasonCode::Xc07,
            "the rule's name template produced an empty name".to_owned(),
        ));
    }
    if id.name().chars().any(char::is_control) {
        let text = "the rule's name template produced a name with control characters";
        return Err((ReasonCode::Xc07, text.to_owned()));
    }
    let mut fields = one.fields()?.clone();
    let dropped = keep(&said.take, &mut fields);
    // The map `given` holds the fields whose values the exporting host can influence. A later check
    // rejects risky values in these fields, unless the rule's `allow` list permits them. A literal
    // value that the rule sets itself is trusted.
    let mut given = fields.clone();
    for (field, setting) in &rule.set {
        let value =
            setting.value_of(kind, field, seen).map_err(|error| error.about(&one.subject()))?;
        match seen.hides(kind, field) || rule.has_hidden_values {
            true => trace.say("set", format!("{field}: hidden, because it may be secret")),
            false => tell_set(trace, field, fields.get(field), &value),
        }
        match setting.is_literal() {
            true => drop(given.remove(field)),
            false => drop(given.insert(field.clone(), value.clone())),
        }
        fields.insert(field.clone(), value);
    }
    let moot = moot(kind, &said.set);
    for field in said.unset.iter().map(String::as_str).chain(moot.iter().copied()) {
        fields.remove(field);
        given.remove(field);
    }
    if let (Some(into), "file") = (&said.into, kind.name()) {
        fields.insert("dirname", Value::Str(into.clone()));
    }
    if !dropped.is_empty() {
        trace.say("dropped", dropped.join(", "));
    }
    check_fields(kind, &fields)?;
    consent_to_fields(said, kind, &given, &fields)?;
    rule.contains(kind, id, (&given, &fields))?;
    if one.opened.is_some() {
        mark_secret(kind, &mut fields);
    }
    if rule.has_private_content {
        quorate_kinds::kind::private::mark(kind.name(), &mut fields);
    }
    let (built, target) = build(kind, id, &fields).map_err(|why| rule.hide(why))?;
    if let Some(within) = &rule.within
        && target.is_some()
    {
        trace.say("within", within.as_str());
    }
    Ok(Candidate {
        id: id.clone(),
        from: vec![one.export.address.from.clone()],
        fields,
        meta: Arc::clone(&said.meta),
        built,
        target,
        within: rule.fence.clone(),
        rule: Some(Arc::clone(rule)),
        revision: one.export.revision,
    })
}

/// Filters the fields according to the rule's setting `take` or `drop`. Returns the names of the
/// removed fields.
fn keep(take: &Take, fields: &mut Fields) -> Vec<String> {
    let stays = |name: &str| match take {
        Take::All => true,
        Take::Only(names) => names.iter().any(|one| one == name),
        Take::Without(names) => !names.iter().any(|one| one == name),
    };
    let dropped: Vec<String> = fields.keys().filter(|name| !stays(name)).map(shown).collect();
    if !dropped.is_empty() {
        fields.retain(|name, _| stays(name));
    }
    dropped
}

fn tell_set(trace: &mut Trace, field: &str, before: Option<&Value>, after: &Value) {
    let text = |value: &Value| match value {
        Value::Str(text) => shown(text),
        Value::Int(number) => number.to_string(),
        Value::Bool(truth) => truth.to_string(),
        Value::List(items) => format!("a list of {}", items.len()),
        Value::Map(entries) => format!("a map of {}", entries.len()),
    };
    let before = before.map_or_else(|| "(nothing)".to_owned(), text);
    trace.say("set", format!("{field}: {before} -> {}", text(after)));
}
