//! What a check knows about an export that a host has, or may have later.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_base::diag::{Sources, Span};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::{Fields, HostSelector, Value};
use quorate_engine::graph::{Program, ResourceSpec};
use quorate_exchange::desired;
use quorate_exchange::exports::operator_settings::policy::Policy;
use quorate_exchange::exports::{Export, OperatorSettings};
use quorate_kinds::kind::str_field;
use quorate_site::expand::{ExportOutline, Source, without_stamps};
use quorate_template::matching::ThisHost;

/// A host with its graph.
#[derive(Clone)]
pub(super) struct SurveyedHost {
    pub(super) me: ThisHost,
    pub(super) program: Arc<Program>,
    pub(super) sources: Arc<Sources>,
    /// An invented host may stand for all hosts that match this pattern.
    pub(super) pattern: Option<String>,
    /// Set for an invented host. Its facts and labels are a guess, and so is all that reads them.
    outlines: Option<Arc<Vec<ExportOutline>>>,
}

/// An export, or a resource that could become one. `None` means that a property is unknown.
pub(super) struct Offer {
    pub(super) id: ResourceId,
    pub(super) span: Option<Span>,
    pub(super) is_exported: bool,
    pub(super) host: HostName,
    /// See [`SurveyedHost::pattern`].
    pub(super) host_pattern: Option<String>,
    pub(super) host_labels: Option<BTreeMap<String, String>>,
    pub(super) name: Option<String>,
    /// Set if `name` is only an example of the names that match this pattern.
    pub(super) name_pattern: Option<String>,
    pub(super) channel: Option<String>,
    pub(super) labels: Option<BTreeMap<String, String>>,
    pub(super) fields: Option<Fields>,
    pub(super) to: Option<HostSelector>,
}

/// Whether a text has a placeholder for a secret or an output.
pub(super) fn has_placeholder(text: &str) -> bool {
    without_stamps(text) != text
}

fn is_known(value: &Value) -> bool {
    match value {
        Value::Str(text) => !has_placeholder(text),
        Value::List(items) => items.iter().all(is_known),
        Value::Map(entries) => entries.values().all(is_known),
        Value::Int(_) | Value::Bool(_) => true,
    }
}

pub(super) fn is_directory(file: &ResourceSpec) -> bool {
    str_field(&file.fields, "path").unwrap_or(file.id.name()).ends_with('/')
}

impl SurveyedHost {
    pub(super) fn real(me: &ThisHost, program: Arc<Program>, sources: &Arc<Sources>) -> Self {
        let sources = sources.clone();
        SurveyedHost { me: me.clone(), program, sources, pattern: None, outlines: None }
    }

    pub(super) fn invented(
        me: ThisHost,
        program: Arc<Program>,
        source: &Source,
        outlines: &Arc<Vec<ExportOutline>>,
    ) -> Self {
        SurveyedHost {
            pattern: source.pattern_of_sample(&me.host),
            outlines: Some(outlines.clone()),
            me,
            program,
            sources: source.sources().clone(),
        }
    }

    pub(super) fn is_invented(&self) -> bool {
        self.outlines.is_some()
    }

    fn resources(&self) -> impl Iterator<Item = &ResourceSpec> {
        self.program.resources.iter().filter(|spec| spec.exists_on(&self.me))
    }

    pub(super) fn unexported(&self, kinds: &[String]) -> impl Iterator<Item = &ResourceSpec> {
        let has_kind = |spec: &ResourceSpec| kinds.iter().any(|kind| kind == spec.id.kind());
        self.resources().filter(move |spec| spec.export.is_none() && has_kind(spec))
    }

    pub(super) fn exports(&self) -> Vec<Offer> {
        let specs = self.resources().filter(|spec| spec.export.is_some());
        // The policy has messages of its own.
        let wanted = desired::exports(&self.program, &self.me, &Policy::Absent);

        let mut all = Vec::new();
        for (spec, wanted) in specs.zip(wanted) {
            let mut offer = self.blank_offer(spec);
            let (has_name, has_terms) = match &self.outlines {
                _ if spec.is_stand_in() || wanted.problem.is_some() => (false, false),
                Some(outlines) => match outlines.iter().find(|it| it.span == spec.span) {
                    Some(outline) => {
                        offer.name_pattern.clone_from(&outline.name_pattern);
                        let has_name = outline.name.is_some() || outline.name_pattern.is_some();
                        (has_name, outline.has_fixed_terms)
                    }
                    None => (false, false),
                },
                None => (true, true),
            };

            if has_name && !has_placeholder(&wanted.name) {
                offer.name = Some(wanted.name);
            }
            if has_terms {
                let has_labels = !wanted.labels.values().any(|text| has_placeholder(text));
                offer.labels = has_labels.then_some(wanted.labels);
                offer.channel = Some(wanted.channel);
                offer.to = Some(wanted.to);
            }
            // `recv` fills a field only while the host runs.
            let has_fields = spec.receives.is_empty() && wanted.fields.values().all(is_known);
            if has_terms && has_fields && !self.is_invented() {
                offer.fields = Some(wanted.fields);
            }
            all.push(offer);
        }
        all
    }

    /// Its labels and its channel would be keys of the missing `export`, so they are unknown.
    pub(super) fn offer_without_export(&self, spec: &ResourceSpec) -> Offer {
        let name = Some(spec.id.name().to_owned());
        Offer { name, fields: Some(spec.fields.clone()), ..self.blank_offer(spec) }
    }

    fn blank_offer(&self, spec: &ResourceSpec) -> Offer {
        Offer {
            span: Some(spec.span),
            is_exported: spec.export.is_some(),
            host_pattern: self.pattern.clone(),
            host_labels: (!self.is_invented()).then(|| self.me.labels.clone()),
            ..Offer::blank(spec.id.clone(), self.me.host.clone())
        }
    }
}

impl Offer {
    fn blank(id: ResourceId, host: HostName) -> Offer {
        Offer {
            id,
            span: None,
            is_exported: true,
            host,
            host_pattern: None,
            host_labels: None,
            name: None,
            name_pattern: None,
            channel: None,
            labels: None,
            fields: None,
            to: None,
        }
    }

    pub(super) fn published(export: &Export, site: &OperatorSettings) -> Offer {
        let address = &export.address;
        Offer {
            host_labels: Some(site.labels(&address.from)),
            name: Some(address.name.clone()),
            channel: Some(address.channel.clone()),
            labels: Some(export.labels.clone()),
            fields: export.content.open().cloned(),
            to: Some(export.to.clone()),
            ..Offer::blank(address.id(), address.from.clone())
        }
    }

    /// An export that any host may get.
    pub(super) fn outlined(outline: &ExportOutline) -> Offer {
        let id = ResourceId::new(outline.kind, outline.name.as_deref().unwrap_or("…"));
        let host = HostName::parse("any-host").expect("the name is valid");
        Offer {
            span: Some(outline.span),
            host_pattern: Some("*".to_owned()),
            name: outline.name.clone(),
            ..Offer::blank(id, host)
        }
    }

    /// How a message names it. Many hosts may have it, so the host is named only if it matters.
    pub(super) fn subject(&self, names_host: bool) -> String {
        let name = self.name.as_deref().unwrap_or(self.id.name());
        let id = ResourceId::new(self.id.kind(), name);
        let host = self.host_pattern.as_deref().unwrap_or(self.host.as_str());
        if names_host && host != "*" { format!("{id} on {host}") } else { id.to_string() }
    }
}
