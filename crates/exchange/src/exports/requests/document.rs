//! Reads and writes a JSON document that holds the exports of many hosts. With such a document,
//! users can test collect rules without a cluster. A document with an unknown key is rejected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::Listing;
use crate::exports::records::record::{
    Seal, Sealed, json_fields, labels_of_json, labels_to_json, values,
};
use crate::exports::{Address, Content, DEFAULT_CHANNEL, Export, HostInfo};
use quorate_base::ident::HostName;
use quorate_base::spec::HostSelector;

/// The exports of all hosts, and the properties of these hosts.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ExportsDocument {
    /// The exports, without duplicates. They are sorted by channel, kind, exporting host and name.
    pub exports: Vec<Arc<Export>>,
    /// The properties of each host in the document, such as its labels and whether it is
    /// decommissioned.
    pub hosts: BTreeMap<HostName, HostInfo>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    v: u64,
    exports: Vec<One>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    hosts: BTreeMap<String, Host>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct One {
    from: String,
    kind: String,
    name: String,
    #[serde(default = "default_channel")]
    channel: String,
    #[serde(default)]
    revision: i64,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    labels: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    to: Option<Vec<String>>,
    /// An alternative to `to` that selects the collecting hosts by their labels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    to_labels: Option<Json>,
    /// The export's fields. If they cannot be read, `unreadable` gives the reason.
    #[serde(default)]
    fields: serde_json::Map<String, Json>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unreadable: Option<String>,
    /// Set if the export has sealed (encrypted) fields. Lists these fields, and the hosts that can
    /// decrypt them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sealed: Option<Names>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Names {
    fields: BTreeSet<String>,
    to: BTreeSet<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Host {
    #[serde(default)]
    labels: BTreeMap<String, String>,
    #[serde(default)]
    authenticated: bool,
}

fn default_channel() -> String {
    DEFAULT_CHANNEL.to_owned()
}

/// The output of `quorate exports list --json` when a filter such as `--from` is given.
#[derive(Deserialize)]
struct Listed {
    v: u64,
    exports: Listing,
}

impl From<Listed> for Document {
    fn from(Listed { v, exports }: Listed) -> Self {
        // Records that are not live are omitted, because other hosts cannot collect them.
        let live = exports.rows.into_iter().filter(|row| row.state == LIVE);
        let exports = live.map(|row| One {
            from: row.from,
            kind: row.kind,
            name: row.name,
            channel: row.channel,
            revision: row.revision,
            labels: row.labels,
            sealed: (!row.sealed.is_empty()).then(|| Names {
                fields: row.sealed.into_iter().collect(),
                to: row.to.iter().cloned().collect(),
            }),
            to: Some(row.to),
            to_labels: row.to_labels,
            fields: row.fields.unwrap_or_default(),
            unreadable: None,
        });
        Document { v, exports: exports.collect(), hosts: BTreeMap::new() }
    }
}

/// The state that marks an export as available to other hosts.
const LIVE: &str = "live";

/// Reads an exports document. Also reads the output of `quorate exports list --json`, but only if
/// that command was run with a filter such as `--from`.
pub fn parse(text: &str) -> Result<ExportsDocument, String> {
    let document = match serde_json::from_str::<Listed>(text) {
        Ok(listed) => listed.into(),
        Err(_) => serde_json::from_str::<Document>(text).map_err(|why| why.to_string())?,
    };
    if document.v != 1 {
        return Err(format!("version {} of the document is not supported", document.v));
    }
    let mut exports = BTreeMap::new();
    for one in document.exports {
        let from = host(&one.from)?;
        let content = match (one.unreadable, values(one.fields)) {
            (Some(why), _) => Content::Broken(why),
            (None, Ok(open)) => match one.sealed {
                None => Content::Fields(open),
                Some(Names { fields, to }) => {
                    let keys = to
                        .into_iter()
                        .map(|host| (host, String::new()))
                        .collect::<BTreeMap<_, _>>();
                    let (seal, bytes) = (Seal { fields, keys }, String::new());
                    Content::Sealed(Arc::new(Sealed { open, seal, bytes }))
                }
            },
            (None, Err(content)) => content,
        };
        let address = Address { channel: one.channel, kind: one.kind, from, name: one.name };
        let to = match one.to_labels {
            Some(labels) => labels_of_json(labels)
                .ok_or_else(|| format!("{} has an invalid `to_labels`", address.id()))?,
            None => one.to.map_or_else(HostSelector::everybody, HostSelector::Names),
        };
        let (labels, revision) = (one.labels, one.revision);
        let export = Export { address: address.clone(), content, revision, labels, to };
        if exports.insert(address.clone(), Arc::new(export)).is_some() {
            return Err(format!("{} from {} appears twice", address.id(), address.from));
        }
    }
    let hosts = document.hosts.into_iter().map(|(name, one)| {
        let Host { labels, authenticated } = one;
        let info = HostInfo { labels, authenticated, ..HostInfo::default() };
        Ok((host(&name)?, info))
    });
    let hosts = hosts.collect::<Result<_, String>>()?;
    Ok(ExportsDocument { exports: exports.into_values().collect(), hosts })
}

fn host(name: &str) -> Result<HostName, String> {
    HostName::parse(name).map_err(|why| format!("the host `{name}`: {why}"))
}

/// Writes these exports as an exports document.
pub fn write(exports: &[Arc<Export>]) -> String {
    let one = |export: &Arc<Export>| {
        let fields = export.content.open().map(json_fields).unwrap_or_default();
        let (unreadable, sealed) = match &export.content {
            Content::Fields(_) => (None, None),
            Content::Sealed(sealed) => (None, Some(names(&sealed.seal))),
            Content::Unknown(why) | Content::Broken(why) => (Some(why.clone()), None),
        };
        let to = match &export.to {
            to if to.is_everybody() => None,
            HostSelector::Names(names) => Some(names.clone()),
            // This export selects its recipients by labels, which go into the field `to_labels`.
            // Set `to` to an empty list, because a missing `to` means "all hosts". A program that
            // ignores `to_labels` then gives the export to no host, rather than to all hosts.
            HostSelector::Labels(_) => Some(Vec::new()),
        };
        let address = &export.address;
        One {
            from: address.from.to_string(),
            kind: address.kind.clone(),
            name: address.name.clone(),
            channel: address.channel.clone(),
            revision: export.revision,
            labels: export.labels.clone(),
            to,
            to_labels: labels_to_json(&export.to),
            fields,
            unreadable,
            sealed,
        }
    };
    let exports = exports.iter().map(one).collect();
    let document = Document { v: 1, exports, hosts: BTreeMap::new() };
    serde_json::to_string(&document).expect("maps have text keys and writing to memory cannot fail")
}

fn names(seal: &Seal) -> Names {
    Names { fields: seal.fields.clone(), to: seal.keys.keys().cloned().collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn export_for_labelled_hosts_keeps_its_selector() {
        let text = r#"{"v":1,"exports":[{"from":"web1","kind":"file","name":"a"}]}"#;
        let labels = [("role".to_owned(), quorate_base::spec::rule::LabelTest::Exists(true))];
        let plain = Export::clone(&parse(text).unwrap().exports[0]);
        let exports = [Arc::new(Export { to: HostSelector::Labels(labels.into()), ..plain })];
        assert_eq!(parse(&write(&exports)).unwrap().exports, exports);
    }

    #[test]
    fn exports_document_is_read_as_written() {
        let text = r#"{"v":1,"exports":[{"from":"web1","kind":"file","name":"a","channel":"c",
            "revision":7,"labels":{"role":"web"},"to":["lb*"],
            "fields":{"path":"/a","recurse":true,"fragments":["x"]}}]}"#;
        let first = parse(text).unwrap();
        assert_eq!(first.exports[0].labels["role"], "web");
        assert_eq!(parse(&write(&first.exports)).unwrap(), first);
        let listed = r#"{"v":1,"exports":{"revision":9,"rows":[
            {"from":"web1","kind":"file","name":"a","channel":"c","revision":7,"to":["lb*"],
             "labels":{"role":"web"},"life":"session","state":"live","bytes":9,"proved":false,
             "fields":{"path":"/a","recurse":true,"fragments":["x"]}},
            {"from":"web2","kind":"file","name":"a","channel":"c","revision":7,"to":[],
             "life":"session","state":"gone","bytes":9,"proved":false}]}}"#;
        assert_eq!(parse(listed).unwrap(), first, "expired records are omitted");
        for (wrong, why) in [
            ("{\"v\":2,\"exports\":[]}", "version 2"),
            ("{\"v\":1,\"exports\":[],\"hots\":{}}", "unknown field `hots`"),
            (r#"{"v":1,"exports":[{"from":"-","kind":"file","name":"a"}]}"#, "the host `-`"),
            (
                r#"{"v":1,"exports":[{"from":"h","kind":"file","name":"a"},
                {"from":"h","kind":"file","name":"a"}]}"#,
                "appears twice",
            ),
        ] {
            let found = parse(wrong).unwrap_err();
            assert!(found.contains(why), "{found}");
        }
    }
}
