//! The record of a service: the definitions with which it was last started or reloaded, and whether
//! that went well. It survives a restart of the agent.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::failures::add_failure;
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::secrets;
use quorate_base::spec::{Fields, Value};
use quorate_exchange::exports::Address;
use quorate_exchange::exports::drains::backends::{Backend, ExportContent};
use quorate_exchange::locks::{FailedChange, ServiceChange};
use quorate_template::{Bindings, GatherTemplate};

const VERSION: u32 = 1;

type JsonFields = BTreeMap<String, Json>;

/// What the site declares for a service. Resources are named as `kind[name]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Definitions {
    /// The digest of the service itself, and of each resource whose change would restart it.
    pub(super) parts: BTreeMap<String, String>,
    /// All resources before the service. They are not undone while it still runs with them.
    pub(super) needs: BTreeSet<String>,
    /// The probes and units that show whether it works, with the fields of each probe that repeats.
    pub(super) checks: BTreeMap<String, Option<JsonFields>>,
    /// The digest of the probes that repeat. `None` without a lock, and before generation 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) probes: Option<String>,
    pub(super) exports: Vec<RecordedExport>,
    /// The probe in `primary`. It is none of the `checks`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) primary: Option<RecordedProbe>,
    /// The templates of the parts that are gathered.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) templates: BTreeMap<String, RecordedTemplate>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RecordedProbe {
    pub(super) id: String,
    pub(super) fields: JsonFields,
}

/// Whether two [digests of probes](Definitions::probes) are known to differ.
pub(super) fn are_other_probes(one: &Option<String>, other: &Option<String>) -> bool {
    one.is_some() && other.is_some() && one != other
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RecordedTemplate {
    fields: JsonFields,
    bindings: Option<Bindings>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_lists: bool,
}

impl RecordedTemplate {
    pub(super) fn of(template: &GatherTemplate) -> Self {
        let fields = template.fields.iter().map(|(name, value)| (name.clone(), value.to_json()));
        RecordedTemplate {
            fields: fields.collect(),
            bindings: template.bindings.as_deref().cloned(),
            has_lists: template.has_lists,
        }
    }

    pub(super) fn template(&self) -> GatherTemplate {
        let fields = self.fields.iter().map(|(name, value)| (name.clone(), value_from_json(value)));
        GatherTemplate {
            fields: fields.collect(),
            bindings: self.bindings.clone().map(Into::into),
            has_lists: self.has_lists,
        }
    }

    /// What a digest must cover. Each bound text is a field of its own, because a secret could not
    /// be found and hidden in the escaped form of JSON.
    pub(super) fn definition(&self) -> JsonFields {
        let mut all = self.fields.clone();
        let mut open = vec![(String::new(), serde_json::json!(self.bindings))];
        while let Some((path, value)) = open.pop() {
            match value {
                Json::Object(entries) => {
                    open.extend(entries.into_iter().map(|(key, it)| (format!("{path}.{key}"), it)));
                }
                Json::Array(items) => {
                    open.extend((0..).zip(items).map(|(at, it)| (format!("{path}.{at}"), it)));
                }
                value => drop(all.insert(path, value)),
            }
        }
        all
    }
}

/// An export with `while`. Its recipients are missing, because they always follow the site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RecordedExport {
    channel: String,
    kind: String,
    name: String,
    pub(super) check: String,
    /// See [`Backend::follows_role`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) follows_role: bool,
    /// `None` if an earlier agent has kept them off the disk. Only the store has them then.
    fields: Option<JsonFields>,
    labels: BTreeMap<String, String>,
    #[serde(skip)]
    is_sealed: bool,
}

impl RecordedExport {
    pub(super) fn of(address: &Address, backend: &Backend) -> Self {
        let content = backend.content.as_ref();
        RecordedExport {
            channel: address.channel.clone(),
            kind: address.kind.clone(),
            name: address.name.clone(),
            check: backend.terms.check.to_string(),
            follows_role: backend.follows_role,
            fields: content.map(|content| fields_to_json(&content.fields)),
            labels: content.map(|content| content.labels.clone()).unwrap_or_default(),
            is_sealed: content.is_some_and(|content| content.is_sealed),
        }
    }

    pub(super) fn address(&self, from: &HostName) -> Address {
        let RecordedExport { channel, kind, name, .. } = self;
        Address {
            channel: channel.clone(),
            kind: kind.clone(),
            from: from.clone(),
            name: name.clone(),
        }
    }

    pub(super) fn content(&self) -> Option<ExportContent> {
        let fields = fields_from_json(self.fields.as_ref()?);
        Some(ExportContent { fields, labels: self.labels.clone(), is_sealed: self.is_sealed })
    }
}

/// How far a turn has got.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum TurnStage {
    /// The host changes the files, and restarts the service.
    Changing,
    /// The host reboots, or is in maintenance.
    #[default]
    Away,
    /// The probes must pass, and the exports return to the store.
    Checking,
    Failed,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Turn {
    pub(super) stage: TurnStage,
    /// Whether the host was healthy before. Only then does a failure stop the change everywhere.
    #[serde(rename = "was_serving")]
    pub(super) was_healthy: bool,
    /// The checks that were already failing while the host was healthy.
    pub(super) excused: BTreeSet<String>,
    /// The change that the turn brings. A repair or a collected value brings none.
    pub(super) change: Option<ServiceChange>,
    /// Whether the wanted definitions are those for which the host has got the turn.
    pub(super) covers_wanted: bool,
    /// Whether an operator has released the host, so that a failure holds nobody back.
    pub(super) is_forgiven: bool,
    #[serde(default)]
    pub(super) is_reload: bool,
    /// Whether a failing probe may be about another host: the turn has changed nothing, the service
    /// has been healthy since its failure, or it has failed together with another host.
    #[serde(default, rename = "has_recovered")]
    pub(super) may_be_intact: bool,
    /// Whether a pause has let an operator put other files in place.
    #[serde(default)]
    pub(super) was_paused: bool,
    /// How many agents have ended in the middle of its restart.
    #[serde(default)]
    pub(super) interruptions: u8,
}

/// A change that has passed here, while another host still lacks it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Probation {
    pub(super) change: ServiceChange,
    pub(super) passed_before: Option<ServiceChange>,
    /// Set while the service is unhealthy, and that does not count yet.
    pub(super) suspicion: Option<Suspicion>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Suspicion {
    AwaitsOtherHost,
    AwaitsCheck,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ServiceRecord {
    pub(super) lock: Option<String>,
    /// The lock before a rename, while a host that is down is known only under that name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) former_lock: Option<String>,
    /// The resource before a rename, until the new one has replaced it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) former_name: Option<String>,
    /// As the site has last declared it. A service that leaves the host still needs that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) min_up: Option<usize>,
    /// Whether the service has ever been healthy on this host.
    pub(super) has_worked: bool,
    pub(super) can_reload: bool,
    /// `None` until the service has worked, with no restart owed.
    pub(super) running: Option<Definitions>,
    /// The change that the site wants, and the digests of its parts.
    pub(super) wanted: ServiceChange,
    pub(super) wanted_parts: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) wanted_probes: Option<String>,
    /// The changes that it wanted before, the newest last. After a rollback, their deploys tell
    /// which failures of other hosts concern this one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) wanted_before: Vec<ServiceChange>,
    pub(super) passed: Option<ServiceChange>,
    /// The newest comes last.
    pub(super) failures: Vec<FailedChange>,
    pub(super) turn: Option<Turn>,
    pub(super) probation: Option<Probation>,
    /// The parts that a new site has changed since `running`. Even their reload takes a turn.
    pub(super) site_changes: BTreeSet<String>,
    /// Whether the process may be older than its files, although the engine owes it no refresh.
    pub(super) owes_restart: bool,
    /// Whether a stop ends only when the service has stayed healthy for its probe's `timeout`.
    pub(super) must_stay_healthy: bool,
}

impl ServiceRecord {
    /// The wanted change, unless it is the last one that has worked.
    pub(super) fn new_change(&self) -> Option<&ServiceChange> {
        let is_new = self.passed.as_ref().is_none_or(|old| old.digest != self.wanted.digest);
        is_new.then_some(&self.wanted)
    }
}

pub(super) type ServiceRecords = BTreeMap<String, ServiceRecord>;

/// The content of the state file. Agents that know only `v` and `services` can still read it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SavedServices {
    v: u32,
    pub(super) services: ServiceRecords,
    /// By lock, the failures of services that the host no longer has.
    pub(super) failures: BTreeMap<String, Vec<FailedChange>>,
    /// Tells one start of the machine from the next.
    pub(super) boot: String,
}

impl SavedServices {
    /// Without readable records, the agent adopts what runs.
    pub(super) fn decode(bytes: &[u8]) -> Self {
        let saved = serde_json::from_slice::<SavedServices>(bytes).ok();
        saved.filter(|saved| saved.v == VERSION).unwrap_or_default()
    }

    /// Leaves out the probes, exports and templates that have a secret.
    pub(super) fn encode(mut self) -> Vec<u8> {
        let has_secret = |fields: &mut JsonFields| fields.values().any(is_secret);
        for running in self.services.values_mut().filter_map(|record| record.running.as_mut()) {
            for fields in running.checks.values_mut() {
                fields.take_if(has_secret);
            }
            running.templates.retain(|_, own| {
                !has_secret(&mut own.fields)
                    && !own.bindings.as_ref().is_some_and(|it| it.is_hidden || it.is_private)
            });
            for export in &mut running.exports {
                export.fields.take_if(|fields| export.is_sealed || has_secret(fields));
            }
        }
        self.v = VERSION;
        serde_json::to_vec(&self).expect("all keys are text")
    }

    /// Returns whether one of these refreshes was the restart of a turn.
    pub(super) fn note_interruptions(&mut self, boot: &str, all: &BTreeSet<ResourceId>) -> bool {
        // After a reboot, each service has started from the files that it has.
        if self.boot != boot {
            return false;
        }
        let mut has_any = false;
        // A unit finds out by itself that it is older than its files.
        for id in all.iter().filter(|id| id.kind() != "svc") {
            if let Some(record) = self.services.get_mut(&id.to_string()) {
                has_any |= record.note_interruption();
            }
        }
        has_any
    }

    pub(super) fn is_empty(&self) -> bool {
        self.services.is_empty() && self.failures.is_empty()
    }

    pub(super) fn keep_failures<'a>(
        &mut self,
        lock: &str,
        all: impl Iterator<Item = &'a FailedChange>,
    ) {
        for failure in all {
            add_failure(self.failures.entry(lock.to_owned()).or_default(), failure.clone());
        }
    }
}

fn is_secret(value: &Json) -> bool {
    match value {
        Json::String(text) => secrets::hide(text) != *text,
        Json::Array(items) => items.iter().any(is_secret),
        Json::Object(entries) => entries.values().any(is_secret),
        _ => false,
    }
}

/// Reads `kind[name]`.
pub(super) fn resource_id(text: &str) -> ResourceId {
    let (kind, name) = text.split_once('[').unwrap_or((text, ""));
    ResourceId::new(kind, name.trim_suffix(']'))
}

pub(super) fn fields_to_json(fields: &Fields) -> JsonFields {
    fields.iter().map(|(name, value)| (name.to_owned(), value.to_json())).collect()
}

pub(super) fn fields_from_json(fields: &JsonFields) -> Fields {
    fields.iter().map(|(name, value)| (name.clone(), value_from_json(value))).collect()
}

fn value_from_json(json: &Json) -> Value {
    match json {
        Json::Bool(flag) => Value::Bool(*flag),
        Json::Number(number) => Value::Int(number.as_i64().unwrap_or_default()),
        Json::Null | Json::String(_) => Value::Str(json.as_str().unwrap_or_default().to_owned()),
        Json::Array(items) => Value::List(items.iter().map(value_from_json).collect()),
        Json::Object(entries) => Value::Map(
            entries.iter().map(|(key, value)| (key.clone(), value_from_json(value))).collect(),
        ),
    }
}
