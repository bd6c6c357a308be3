//! The format in which a host saves its exports: one JSON object on each line. The first line has
//! all exports, and each further line has one change. Version 1 had only the first line.
//!
//! A file with any damage is unusable as a whole, because the rest of it would be an older state.
//! Sealed fields stay sealed.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufWriter, Write};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Usability, UsedExport, WorkingSet};
use crate::exports::records::record::{self, Life, Record};
use crate::exports::{Address, Content, Export, ExportTopic};
use quorate_base::ident::HostName;
use quorate_base::spec::Fields;

const VERSION: u64 = 2;

/// What is saved beside the exports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Header {
    /// The identity of the store.
    pub store: Option<u64>,
    /// The revision of the store.
    pub revision: i64,
    /// The time of saving, in seconds since 1970.
    pub saved_at: u64,
    /// The topics whose exports are all saved.
    pub topics: BTreeSet<ExportTopic>,
}

impl Header {
    /// Whether a file with this header need not be written for `new`. A newer revision alone is no
    /// change.
    pub fn covers(&self, new: &Header) -> bool {
        self.store == new.store && self.revision <= new.revision && self.topics == new.topics
    }
}

/// The content of a file.
#[derive(Debug, Default)]
pub struct SavedExports {
    /// The header of the last line.
    pub header: Header,
    /// Whether a further line may be added to the file.
    pub is_appendable: bool,
    pub(super) exports: BTreeMap<Address, UsedExport>,
}

impl SavedExports {
    /// The addresses of all exports.
    pub fn addresses(&self) -> impl Iterator<Item = &Address> {
        self.exports.keys()
    }
}

/// One line of the file. It shares its exports, and converts one at a time.
#[derive(Serialize, Deserialize)]
pub struct SavedLine {
    v: u64,
    store: Option<u64>,
    revision: i64,
    since: u64,
    #[serde(default)]
    slots: Vec<(String, String)>,
    exports: Vec<UsedExport>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    removed: Vec<SavedAddress>,
}

#[derive(Serialize, Deserialize)]
pub(in crate::exports) struct SavedAddress {
    channel: String,
    kind: String,
    from: String,
    name: String,
}

/// One export on the disk.
#[derive(Serialize, Deserialize)]
pub(in crate::exports) struct SavedExport {
    #[serde(flatten)]
    address: SavedAddress,
    revision: i64,
    record: String,
    #[serde(default)]
    usability: Usability,
    /// Why the record has no fields.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unreadable: Option<Unreadable>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Unreadable {
    Unknown(String),
    Broken(String),
}

impl SavedAddress {
    pub(in crate::exports) fn of(address: &Address) -> Self {
        let Address { channel, kind, from, name } = address.clone();
        SavedAddress { channel, kind, from: from.to_string(), name }
    }

    pub(in crate::exports) fn read(self) -> Option<Address> {
        let SavedAddress { channel, kind, from, name } = self;
        Some(Address { channel, kind, from: HostName::parse(&from).ok()?, name })
    }
}

impl SavedExport {
    pub(in crate::exports) fn of(export: &Export) -> Self {
        let mut record = Record {
            generation: 0,
            session: String::new(),
            life: Life::Session,
            fields: Fields::new(),
            labels: export.labels.clone(),
            to: export.to.clone(),
            seal: None,
        };
        let mut unreadable = None;
        match &export.content {
            Content::Fields(fields) => record.fields = fields.clone(),
            Content::Sealed(sealed) => {
                record.fields = sealed.fields();
                record.seal = Some(sealed.seal.clone());
            }
            Content::Unknown(why) => unreadable = Some(Unreadable::Unknown(why.clone())),
            Content::Broken(why) => unreadable = Some(Unreadable::Broken(why.clone())),
        }
        let record = record::encode(&export.address.kind, &record);
        SavedExport {
            address: SavedAddress::of(&export.address),
            revision: export.revision,
            record: String::from_utf8(record).expect("JSON is UTF-8"),
            usability: Usability::Usable,
            unreadable,
        }
    }

    /// Returns `None` if the record is damaged.
    pub(in crate::exports) fn read(self) -> Option<Arc<Export>> {
        let address = self.address.read()?;
        let decoded = record::decode_any(&address.kind, self.record.as_bytes());
        decoded.digest?;
        let content = match self.unreadable {
            None => decoded.content,
            Some(Unreadable::Unknown(why)) => Content::Unknown(why),
            Some(Unreadable::Broken(why)) => Content::Broken(why),
        };
        Some(Arc::new(Export {
            address,
            content,
            revision: self.revision,
            labels: decoded.labels,
            to: decoded.to,
        }))
    }
}

impl From<UsedExport> for SavedExport {
    fn from(UsedExport { export, usability }: UsedExport) -> Self {
        SavedExport { usability, ..SavedExport::of(&export) }
    }
}

impl TryFrom<SavedExport> for UsedExport {
    type Error = &'static str;

    fn try_from(saved: SavedExport) -> Result<Self, Self::Error> {
        let usability = saved.usability;
        Ok(UsedExport { export: saved.read().ok_or("the record is damaged")?, usability })
    }
}

/// Reads a file. Returns `None` if it is damaged, or has an unknown version.
pub fn read(bytes: &[u8]) -> Option<SavedExports> {
    if bytes.is_empty() {
        return None;
    }
    let mut saved = SavedExports::default();
    for text in bytes.split_inclusive(|byte| *byte == b'\n') {
        let line: SavedLine = serde_json::from_slice(text).ok()?;
        if !(1..=VERSION).contains(&line.v) {
            return None;
        }
        for address in line.removed {
            saved.exports.remove(&address.read()?);
        }
        for used in line.exports {
            saved.exports.insert(used.export.address.clone(), used);
        }
        saved.is_appendable = line.v == VERSION && text.ends_with(b"\n");
        saved.header = Header {
            store: line.store,
            revision: line.revision,
            saved_at: line.since,
            topics: line
                .slots
                .iter()
                .map(|(channel, kind)| ExportTopic::new(channel, kind))
                .collect(),
        };
    }
    Some(saved)
}

impl WorkingSet {
    /// The line that starts a file.
    pub fn first_line(&self, header: &Header) -> SavedLine {
        self.line(header, self.exports.keys())
    }

    /// The line that saves a change of these addresses.
    pub fn line<'a>(
        &self,
        header: &Header,
        changed: impl Iterator<Item = &'a Address>,
    ) -> SavedLine {
        let slot = |topic: &ExportTopic| (topic.channel.clone(), topic.kind.clone());
        let mut line = SavedLine {
            v: VERSION,
            store: header.store,
            revision: header.revision,
            since: header.saved_at,
            slots: header.topics.iter().map(slot).collect(),
            exports: Vec::new(),
            removed: Vec::new(),
        };
        for address in changed {
            match self.exports.get(address) {
                Some(used) => line.exports.push(used.clone()),
                None => line.removed.push(SavedAddress::of(address)),
            }
        }
        line
    }
}

impl SavedLine {
    pub fn write_to(&self, out: impl Write) -> io::Result<()> {
        let mut out = BufWriter::new(out);
        serde_json::to_writer(&mut out, self)?;
        out.write_all(b"\n")?;
        out.flush()
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.write_to(&mut bytes).expect("texts and numbers are JSON");
        bytes
    }
}
