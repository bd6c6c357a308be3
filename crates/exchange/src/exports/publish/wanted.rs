//! Computes the exports that a graph file declares for one host. Each export has a name, fields,
//! recipients and a lifetime. If an export has an error, such as a failing template, the agent
//! reports the error and publishes no part of that export.

use std::collections::{BTreeMap, BTreeSet};

use crate::exports::operator_settings::policy::{Judge, Policy, Ruling};
use crate::exports::records::record::{self, About, Life, Seal, shown};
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
    /// The channel.
    pub channel: String,
    /// The kind.
    pub kind: String,
    /// The name under which the export is published.
    pub name: String,
    /// The fields that are published.
    pub fields: Fields,
    /// The export's labels.
    pub labels: BTreeMap<String, String>,
    /// The hosts that may collect the export.
    pub to: HostSelector,
    /// The lifetime of the export.
    pub life: Life,
    /// Whether some of the export's fields are sealed (encrypted) for certain hosts.
    pub sealing: Sealing,
    /// The reason why the export cannot be published, as a line `CODE SUBJECT: TEXT`.
    pub problem: Option<String>,
    /// Such a line for the recipients that a sealed export lacks. It is published for the others.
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

    /// Stands for all stored exports that a list does not name, so that they are not withdrawn.
    /// [`super::plan::StoredExports::resolve`] replaces it.
    pub fn all_others() -> Self {
        // No resource has this ID, so the wait never ends.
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

    pub(crate) fn digest(&self) -> String {
        let about = About { labels: &self.labels, to: &self.to, seal: self.seal() };
        record::digest_of(&self.fields, about)
    }

    /// The export's address in the store. The parameter `from` is the exporting host.
    pub fn address(&self, from: &HostName) -> Address {
        let WantedExport { channel, kind, name, .. } = self;
        let (channel, kind, name) = (channel.clone(), kind.clone(), name.clone());
        Address { channel, kind, from: from.clone(), name }
    }

    /// The topic (channel and kind) of the export.
    pub fn slot(&self) -> ExportTopic {
        ExportTopic::new(&self.channel, &self.kind)
    }
}

/// Returns the exports that the graph file declares for this host. Meta parameters are never
/// published.
pub fn wanted(program: &Program, me: &ThisHost, policy: &Policy) -> Vec<WantedExport> {
    let here = |one: &&ResourceSpec| {
        one.hosts.as_ref().is_none_or(|hosts| is_among(hosts, &me.host, &me.labels))
    };
    // If the policy is unreadable, use an empty policy, which denies nothing. This host then keeps
    // publishing instead of withdrawing its exports. That is safe, because no host collects
    // anything new while the policy is unreadable.
    let judge = policy.judge().unwrap_or_default();
    let vars = Vars::of_host(me);
    let noops = program.resources.iter().map(|spec| &spec.id).filter(|id| id.kind() == "noop");
    let noops = BTreeSet::from_iter(noops);
    let placeholder = |resource: &ResourceSpec| {
        (!noops.is_empty()).then(|| resource.placeholder_id()).filter(|id| noops.contains(id))
    };
    let resources = program.resources.iter().filter(here);
    resources
        .filter_map(|resource| {
            let terms = &*resource.export.as_ref()?.terms;
            let mut published = WantedExport {
                labels: terms.labels.clone(),
                to: terms.to.clone(),
                life: terms.lifetime,
                awaits: terms
                    .when_ready
                    .then(|| resource.id.clone())
                    .or_else(|| placeholder(resource)),
                ..WantedExport::plain(
                    &terms.channel,
                    resource.id.kind(),
                    resource.id.name(),
                    resource.fields.clone(),
                )
            };
            if kind::private::is_marked(&published.fields) {
                published.fields.retain(|name, _| !kind::private::is_mark(name));
            }
            if resource.is_stand_in() {
                // No resource has this ID, so the store keeps the earlier version of the export.
                published.awaits = Some(ResourceId::new(kind::WAITS, resource.id.to_string()));
            }
            if let Some(only) = &terms.only {
                published.fields.retain(|name, _| only.iter().any(|one| one == name));
            }
            let made = terms.name.is_some() || !terms.set.is_empty();
            if made && let Err(why) = fill(resource, &mut published, &vars) {
                published.problem = Some(format!("XE01 {} is not published: {why}", resource.id));
            }
            let refusal = || denied(&published, me, &judge).or_else(|| missing(terms, &published));
            let refusal = || refusal().filter(|_| !resource.is_stand_in());
            published.problem = published.problem.clone().or_else(refusal);
            if !terms.seal.is_empty() {
                published.sealing = Sealing::Wanted(terms.seal.clone());
            }
            Some(published)
        })
        .collect()
}

/// The error for a field that should be sealed but has no value.
fn missing(terms: &Terms, published: &WantedExport) -> Option<String> {
    if published.kind == names::PUPPET && published.fields.is_empty() {
        return Some(format!(
            "XE06 puppet[{}] is not published: it has a Sensitive value; add `puppet: {{export: \
             {{to: [HOST], seal: [data]}}}}` to the site",
            shown(&published.name)
        ));
    }
    let lacks = |field: &&String| !published.fields.contains_key(field);
    let field = terms.seal.iter().find(lacks)?;
    let id = shown(&format!("{}[{}]", published.kind, published.name));
    Some(format!("XE06 {id} is not published: `seal` lists `{field}`, but this field has no value"))
}

fn denied(published: &WantedExport, me: &ThisHost, judge: &Judge) -> Option<String> {
    let (channel, kind) = (published.channel.clone(), published.kind.clone());
    let address = Address { channel, kind, from: me.host.clone(), name: published.name.clone() };
    match judge.ruling(&address, &me.labels) {
        Ruling::Denied(number) => {
            let id = shown(&address.id().to_string());
            Some(format!(
                "XE03 {id} is not published: rule {number} of the export policy denies it"
            ))
        }
        Ruling::Allowed(_) | Ruling::Silent => None,
    }
}

fn fill(
    resource: &ResourceSpec,
    published: &mut WantedExport,
    vars: &Vars<'_>,
) -> Result<(), String> {
    let Some(export) = &resource.export else { return Ok(()) };
    let template = |text: &str| Template::new(text, Scope::Host);
    if let Some(name) = &export.terms.name {
        published.name = template(name)?.text(vars).map_err(|why| why.to_string())?;
    }
    for (field, value) in &export.terms.set {
        published.fields.insert(field.clone(), made(resource, field, value, vars)?);
    }
    Ok(())
}

fn made(
    resource: &ResourceSpec,
    field: &str,
    value: &Value,
    vars: &Vars<'_>,
) -> Result<Value, String> {
    let fields = kind::find(resource.id.kind()).map(|kind| kind.fields()).unwrap_or_default();
    let is_text = fields.iter().any(|one| one.name == field && one.ty == FieldType::Str);
    match value {
        Value::Str(text) => {
            let template = Template::new(text, Scope::Host)?;
            let made =
                if is_text { template.text(vars).map(Value::Str) } else { template.value(vars) };
            made.map_err(|why| why.to_string())
        }
        Value::List(items) => {
            let items = items.iter().map(|item| made(resource, "", item, vars));
            items.collect::<Result<_, _>>().map(Value::List)
        }
        Value::Map(entries) => {
            let one = |(key, value): (&String, &Value)| {
                Ok((key.clone(), made(resource, "", value, vars)?))
            };
            entries.iter().map(one).collect::<Result<_, String>>().map(Value::Map)
        }
        value => Ok(value.clone()),
    }
}
