//! What the store of a real cluster says at one moment. A reader's login is enough for all of it.
//!
//! The store has no events, so the picture compares each snapshot with the one before.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Lenient;
use crate::status::{Problem, Role};
use crate::verdict::WaitReason;

/// A whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Snapshot {
    /// The name of the cluster.
    pub name: String,
    /// Unless this is [`Contact::Live`], the picture keeps its hosts and deploys, as unknown.
    pub contact: Contact,
    /// Why the contact is not live.
    pub why: Option<String>,
    /// The host of the leader. An external etcd has none.
    pub leader: Option<String>,
    /// All hosts by name, also those that are offline.
    pub hosts: BTreeMap<String, HostReport>,
    /// The newest deploys.
    pub deploys: Vec<Rollout>,
    /// The first [`EXPORTS_MAX`] exports that hosts can collect.
    pub exports: Vec<ExportReport>,
}

/// How many exports the dashboard lists.
pub const EXPORTS_MAX: usize = 500;
/// How long the store waits for a silent agent, in seconds.
const SESSION_SECONDS: u64 = 60;
/// The fields that say the most about an export, in this order.
const VALUE_FIELDS: [&str; 7] = ["any", "value", "content", "line", "path", "cmd", "state"];

/// An export in the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExportReport {
    /// The exporting host.
    pub from: String,
    /// Its kind and name, such as `value[greeting]`.
    pub id: String,
    /// Its main field. `None` if that is private.
    pub value: Option<String>,
    /// For how many seconds it outlives its host's last contact. `None` if it is permanent.
    pub lifetime: Option<u64>,
}

impl ExportReport {
    /// Reads a row of `quorate exports list --json --channel C`. `None` unless the export is live.
    pub fn of_row(row: &Value) -> Option<ExportReport> {
        if row["state"] != "live" {
            return None;
        }
        let lifetime = match row["life"].as_str()? {
            "session" => Some(SESSION_SECONDS),
            life => humantime::parse_duration(life).ok().map(|life| life.as_secs()),
        };
        Some(ExportReport {
            from: row["from"].as_str()?.to_owned(),
            id: format!("{}[{}]", row["kind"].as_str()?, row["name"].as_str()?),
            value: public_value(row),
            lifetime,
        })
    }
}

/// The main field of an export, unless a part of it is sealed or its `mode` keeps it from others.
fn public_value(row: &Value) -> Option<String> {
    let fields = &row["fields"];
    let is_sealed = row["sealed"].as_array().is_some_and(|names| !names.is_empty());
    // Only an octal mode is known to let everybody read.
    let lets_all_read = |mode: &str| u32::from_str_radix(mode, 8).is_ok_and(|bits| bits & 4 != 0);
    let mode = fields.get("mode");
    if is_sealed || mode.is_some_and(|mode| !mode.as_str().is_some_and(lets_all_read)) {
        return None;
    }
    Some(match VALUE_FIELDS.iter().find_map(|name| fields.get(name)) {
        Some(Value::String(text)) => text.trim_end().to_owned(),
        Some(other) => other.to_string(),
        None => String::new(),
    })
}

/// A file that a host makes from exports, without its content.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FileReport {
    /// The resource, such as `file[page]`.
    pub id: String,
    /// Its path on the host.
    pub path: String,
    /// The first of the hosts that have entries in it.
    pub from: Vec<String>,
    /// The number of these hosts.
    pub hosts: usize,
}

/// Whether the store can be believed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Contact {
    /// The store has a quorum, and sends each change.
    Live,
    /// A voter answers, but has no leader.
    NoQuorum,
    /// No voter answers.
    #[default]
    #[serde(other)]
    Lost,
}

/// What the store knows about one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostReport {
    /// Its role in the cluster, as in `quorate status --json`.
    pub role: Lenient<Role>,
    /// Whether its agent is connected.
    pub online: bool,
    /// Its roles in the site.
    pub roles: Vec<String>,
    /// Its groups in the site.
    pub groups: Vec<String>,
    /// The hosts whose exports it uses.
    pub collects_from: BTreeSet<String>,
    /// The first of the files that it makes from them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<FileReport>,
    /// The number of its exports.
    pub exports: usize,
    /// Whether it holds back exports with `while`.
    pub drained: bool,
    /// The deploy that it runs.
    pub deploy: Option<u64>,
    /// Whether it runs a graph file of its own.
    pub has_file: bool,
    /// Whether nothing is running or pending.
    pub converged: bool,
    /// Whether `quorate pause` holds.
    pub paused: bool,
    /// The IDs of some of its failed resources.
    pub failed: Vec<String>,
    /// The number of its failed or blocked resources.
    pub failures: usize,
    /// The word for why `quorate status` fails there, such as `exports`.
    pub problem: Option<Lenient<Problem>>,
    /// What it holds back, and why.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waits: Vec<WaitReason>,
    /// The deploy that it has rejected, with the reason.
    pub rejected: Option<(u64, String)>,
}

/// A deploy, and how far it has spread.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rollout {
    /// The number of the deploy.
    pub id: u64,
    /// The text of `--message`.
    pub message: Option<String>,
    /// The step that it has reached, from 1, and the number of its steps.
    pub step: Option<(u32, u32)>,
    /// The step of each host, if that is known. Other hosts count for the step in which they apply.
    pub hosts: BTreeMap<String, u32>,
    /// Whether it was rolled back.
    pub rolled_back: bool,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn report(life: &str, fields: Value, sealed: &[&str]) -> ExportReport {
        let row = json!({"from": "h1", "kind": "file", "name": "a", "state": "live", "life": life,
            "fields": fields, "sealed": sealed});
        ExportReport::of_row(&row).unwrap()
    }

    #[test]
    fn private_export_has_no_value() {
        let value = |fields, sealed: &[&str]| report("1m", fields, sealed).value;
        assert_eq!(value(json!({"content": "a\n", "mode": "0644"}), &[]).unwrap(), "a");
        assert_eq!(value(json!({"password": "a"}), &[]).unwrap(), "");
        assert_eq!(value(json!({"content": "a", "mode": "0640"}), &[]), None);
        assert_eq!(value(json!({"content": "a", "mode": "o-r"}), &[]), None);
        assert_eq!(value(json!({"path": "/a"}), &["content"]), None);
    }

    #[test]
    fn lifetime_is_read_as_seconds() {
        for (life, seconds) in [("1m 30s", Some(90)), ("session", Some(60)), ("permanent", None)] {
            assert_eq!(report(life, json!({}), &[]).lifetime, seconds);
        }
    }
}
