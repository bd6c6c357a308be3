//! Lists the exports that a graph file declares for this host. This is the first step of an export
//! on its way to another host. The agent then seals (encrypts) the secret fields, and
//! [`super::plan`] compares the list with the store.
//!
//! The *terms* of an export are the settings in its resource's `export` key. They name the
//! recipients and the lifetime, and can rename the export or change its fields. An export with an
//! error, such as a failing template, stays in the list so that the agent can report the error, but
//! no part of it is published. Each error starts with a stable code, such as `XE01`.
//!
//! A *stand-in* takes the place of a resource whose fields are not known yet. Its export stays in
//! the list too, so that the version in the store is not withdrawn in the meantime.

use std::collections::{BTreeMap, BTreeSet};

use crate::exports::operator_settings::policy::{Judge, Policy, Ruling};
use crate::exports::records::record::{self, About, Life, Seal, shown as escape_for_message};
use crate::exports::{Address, DEFAULT_CHANNEL, ExportTopic};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::{Fields, HostSelector, Terms, Value};
use quorate_engine::graph::{Program, ResourceSpec};
use quorate_kinds::kind::{self, FieldType};
use quorate_kinds::names;
use quorate_template::matching::{Scope, Template, ThisHost, Vars, is_among};

/// One export that this host wants to have in the store.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WantedExport {
    /// Groups exports, so that a collect rule can subscribe to only some of a kind.
    pub channel: String,
    /// The kind of the resource, such as `file`.
    pub kind: String,
    /// The name under which the export is published.
    pub name: String,
    /// The fields that are published.
    pub fields: Fields,
    /// The labels by which collect rules can select the export.
    pub labels: BTreeMap<String, String>,
    /// The hosts that may collect the export.
    pub to: HostSelector,
    /// How long the export stays valid after this host goes offline.
    pub life: Life,
    /// Whether some of the export's fields are sealed (encrypted) for certain hosts.
    pub sealing: Sealing,
    /// The reason why the export cannot be published, as a line `CODE SUBJECT: TEXT`.
    pub problem: Option<String>,
    /// A message that names the recipients for which the fields could not be sealed. The export is
    /// still published for the other recipients.
    pub left_out: Option<String>,
    /// The local resource that the export waits for, if any. The export is published only after
    /// that resource has started to run. Until then, the store keeps the earlier version of the
    /// export.
    pub awaits: Option<ResourceId>,
}

/// Whether an export has fields to seal (encrypt for certain hosts), and whether that is already
/// done.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sealing {
    /// Every host can read all fields.
    #[default]
    Open,
    /// These fields must be sealed before the export is published.
    Wanted(BTreeSet<String>),
    /// The fields are sealed. The export contains their ciphertext in one extra field.
    Done(Seal),
    /// The fields cannot be sealed now. The text gives the reason. A sealed version that is already
    /// in the store stays there.
    Waits(String),
}

impl WantedExport {
    /// Creates an export that every host may collect. The export expires when the exporting host
    /// goes offline.
    pub fn plain(channel: &str, kind: &str, name: &str, fields: Fields) -> Self {
        WantedExport {
            channel: channel.to_owned(),
            kind: kind.to_owned(),
            name: name.to_owned(),
            fields,
            labels: BTreeMap::new(),
            to: HostSelector::everybody(),
            life: Life::Session,
            sealing: Sealing::Open,
            problem: None,
            left_out: None,
            awaits: None,
        }
    }

    /// A marker for the end of an incomplete list of exports. It means "and all other exports that
    /// this host has in the store", which then stay as they are instead of being withdrawn.
    pub fn all_others() -> Self {
        // An export that awaits a resource keeps its stored version. `WAITS` is not a real kind, so
        // no resource has this ID, and the wait never ends.
        let awaits = Some(ResourceId::new(kind::WAITS, ""));
        WantedExport { awaits, ..WantedExport::plain(DEFAULT_CHANNEL, "noop", "", Fields::new()) }
    }

    /// Says which fields are encrypted, and for which hosts. `None` if nothing is encrypted yet.
    pub(crate) fn seal(&self) -> Option<&Seal> {
        match &self.sealing {
            Sealing::Done(seal) => Some(seal),
            _ => None,
        }
    }

    /// The digest that the export's record will have, which shows whether it must be written again.
    pub(crate) fn digest(&self) -> String {
        let about = About { labels: &self.labels, to: &self.to, seal: self.seal() };
        record::digest_of(&self.fields, about)
    }

    /// The export's address in the store. The parameter `from` is the exporting host.
    pub fn address(&self, from: &HostName) -> Address {
        Address {
            channel: self.channel.clone(),
            kind: self.kind.clone(),
            from: from.clone(),
            name: self.name.clone(),
        }
    }

    /// The topic (channel and kind) of the export.
    pub fn topic(&self) -> ExportTopic {
        ExportTopic::new(&self.channel, &self.kind)
    }

    /// Whether two exports are equal, apart from the resource that each of them waits for.
    pub(super) fn has_same_values(&self, other: &WantedExport) -> bool {
        *self == WantedExport { awaits: self.awaits.clone(), ..other.clone() }
    }
}

/// Returns the exports that the graph file declares for this host. The operator's export `policy`
/// says which hosts may export what. Meta parameters are never published.
pub fn wanted(program: &Program, me: &ThisHost, policy: &Policy) -> Vec<WantedExport> {
    // If the policy is unreadable, use an empty policy, which denies nothing. This host then keeps
    // publishing instead of withdrawing its exports. That is safe, because no host collects
    // anything new while the policy is unreadable.
    let policy_rules = policy.judge().unwrap_or_default();
    let vars = Vars::of_host(me);
    let ids = program.resources.iter().map(|resource| &resource.id);
    let noop_ids: BTreeSet<&ResourceId> = ids.filter(|id| id.kind() == "noop").collect();

    let mut exports = Vec::new();
    for resource in &program.resources {
        let Some(declaration) = &resource.export else { continue };
        if resource.hosts.as_ref().is_some_and(|hosts| !is_among(hosts, &me.host, &me.labels)) {
            continue;
        }

        let terms = &*declaration.terms;
        let mut export = declared_export(resource, terms);
        export.awaits = awaited_resource(resource, terms, &noop_ids);

        // The policy can test the name, so the templates are rendered before the checks.
        if let Err(why) = render_templates(&mut export, terms, &vars) {
            export.problem = Some(format!("XE01 {} is not published: {why}", resource.id));
        } else if !resource.is_stand_in() {
            export.problem = policy_denial(&export, me, &policy_rules)
                .or_else(|| sealing_mistake(&export, terms));
        }
        exports.push(export);
    }
    exports
}

/// The export of `resource`, before the templates of its terms are rendered.
fn declared_export(resource: &ResourceSpec, terms: &Terms) -> WantedExport {
    let mut fields = resource.fields.clone();
    // Internal marker fields say that a resource's content is confidential. They are not exported.
    if kind::private::is_marked(&fields) {
        fields.retain(|name, _| !kind::private::is_mark(name));
    }
    if let Some(only) = &terms.only {
        fields.retain(|name, _| only.iter().any(|listed| listed == name));
    }

    let sealing =
        if terms.seal.is_empty() { Sealing::Open } else { Sealing::Wanted(terms.seal.clone()) };
    WantedExport {
        labels: terms.labels.clone(),
        to: terms.to.clone(),
        life: terms.lifetime,
        sealing,
        ..WantedExport::plain(&terms.channel, resource.id.kind(), resource.id.name(), fields)
    }
}

/// The resource that must start to run before the export is published. `noop_ids` holds the IDs of
/// all `noop` resources in the graph file.
fn awaited_resource(
    resource: &ResourceSpec,
    terms: &Terms,
    noop_ids: &BTreeSet<&ResourceId>,
) -> Option<ResourceId> {
    // A stand-in waits for an ID that no resource has, so the store keeps the earlier version of
    // the export.
    if resource.is_stand_in() {
        return Some(ResourceId::new(kind::WAITS, resource.id.to_string()));
    }
    if terms.when_ready {
        return Some(resource.id.clone());
    }

    // A resource that is only exported never runs on this host. But a `noop` (a resource that does
    // nothing) may take its place in the order of the resources, and the export then waits for it.
    if noop_ids.is_empty() {
        return None;
    }
    let placeholder = resource.ordering_noop_id();
    noop_ids.contains(&placeholder).then_some(placeholder)
}

/// Renders the templates in the export's terms: `name` renames the export, and `set` replaces or
/// adds fields.
fn render_templates(
    export: &mut WantedExport,
    terms: &Terms,
    vars: &Vars<'_>,
) -> Result<(), String> {
    if let Some(name) = &terms.name {
        let template = Template::new(name, Scope::Host)?;
        export.name = template.text(vars).map_err(|why| why.to_string())?;
    }
    for (field, value) in &terms.set {
        let rendered = render_value(value, result_type_for(&export.kind, field), vars)?;
        export.fields.insert(field.clone(), rendered);
    }
    Ok(())
}

/// The type of value that a template must produce.
#[derive(Clone, Copy)]
enum ResultType {
    String,
    Any,
}

fn result_type_for(kind: &str, field_name: &str) -> ResultType {
    let fields = kind::find(kind).map(|kind| kind.fields()).unwrap_or_default();
    let is_string =
        fields.iter().any(|field| field.name == field_name && field.ty == FieldType::Str);
    if is_string { ResultType::String } else { ResultType::Any }
}

/// Renders each string in `value` as a template, including those inside lists and maps.
fn render_value(value: &Value, result_type: ResultType, vars: &Vars<'_>) -> Result<Value, String> {
    match value {
        Value::Str(text) => {
            let template = Template::new(text, Scope::Host)?;
            let rendered = match result_type {
                ResultType::String => template.text(vars).map(Value::Str),
                ResultType::Any => template.value(vars),
            };
            rendered.map_err(|why| why.to_string())
        }
        Value::List(items) => {
            let rendered = items.iter().map(|item| render_value(item, ResultType::Any, vars));
            rendered.collect::<Result<_, _>>().map(Value::List)
        }
        Value::Map(entries) => {
            let rendered = entries
                .iter()
                .map(|(key, entry)| Ok((key.clone(), render_value(entry, ResultType::Any, vars)?)));
            rendered.collect::<Result<_, String>>().map(Value::Map)
        }
        Value::Bool(_) | Value::Int(_) => Ok(value.clone()),
    }
}

/// The error for an export that the export policy denies.
fn policy_denial(export: &WantedExport, me: &ThisHost, policy_rules: &Judge) -> Option<String> {
    let address = export.address(&me.host);
    match policy_rules.ruling(&address, &me.labels) {
        Ruling::Denied(rule_number) => {
            let id = escape_for_message(&address.id().to_string());
            Some(format!(
                "XE03 {id} is not published: rule {rule_number} of the export policy denies it"
            ))
        }
        Ruling::Allowed(_) | Ruling::Silent => None,
    }
}

/// The error for a secret of Puppet that is not sealed, or for a sealed field without a value.
fn sealing_mistake(export: &WantedExport, terms: &Terms) -> Option<String> {
    if export.kind == names::PUPPET && export.fields.is_empty() {
        return Some(format!(
            "XE06 puppet[{}] is not published: it has a Sensitive value; add `puppet: {{export: \
             {{to: [HOST], seal: [data]}}}}` to the site",
            escape_for_message(&export.name)
        ));
    }

    let field = terms.seal.iter().find(|field| !export.fields.contains_key(field))?;
    let id = escape_for_message(&format!("{}[{}]", export.kind, export.name));
    Some(format!("XE06 {id} is not published: `seal` lists `{field}`, but this field has no value"))
}
