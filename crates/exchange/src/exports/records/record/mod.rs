//! The record of one export, as canonical JSON in the store. It contains the export's fields, the
//! hosts that may collect it, and the names of its sealed fields. Large fields are stored
//! separately, and the record refers to them.
//!
//! A record must have exactly this format. The agent reports an invalid record, and never applies
//! or repairs it. An unknown JSON key also makes a record invalid, because that key might restrict
//! who may collect the export.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use sha2::{Digest, Sha256};

use crate::exports::Content;
use quorate_base::ident::HostName;
pub use quorate_base::ident::shown;
pub use quorate_base::spec::rule::Lifetime as Life;
use quorate_base::spec::rule::{LabelTest, Matcher};
use quorate_base::spec::{Fields, HostSelector, Value};

/// The lowest version of the record format. A host's `Publisher` and `Presence` records always have
/// this version.
///
/// If an export record uses a newer feature, the record gets a higher version. Older agents then
/// skip the record. For example, a record can list the hosts that may collect the export, but an
/// old agent does not know this feature. Without the higher version, the old agent would apply
/// exports that are meant for other hosts.
pub(super) const VERSION: u64 = 1;
/// The format version of records that have labels or are restricted to certain hosts.
const VERSION_WITH_TERMS: u64 = 2;
/// The format version of records that have a separate [`Body`]. Records with a lifetime in seconds
/// also use this version.
const VERSION_WITH_MORE: u64 = 3;
/// The format version of records with sealed fields.
const VERSION_WITH_SEAL: u64 = 4;
/// The schema version of the exported fields. It is the same for all kinds.
const SCHEMA: u64 = 1;
/// The maximum size of a record, in bytes.
pub const RECORD_BYTES_MAX: usize = 64 * 1024;
/// The upper limit for the version number ("generation") of a host's exports. Every JSON reader
/// represents numbers up to this value exactly.
pub const GENERATION_MAX: u64 = 1 << 53;

/// One export, ready to be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The generation (version number) of the export set that the record belongs to.
    pub generation: u64,
    /// A text of the form `SESSION@TIME`, with the session ID of the publishing agent and the time
    /// of writing. Users see this time when they list exports. See `written_at`.
    pub session: String,
    /// The lifetime of the export.
    pub life: Life,
    /// The export's fields, including the ciphertext of the sealed fields.
    pub fields: Fields,
    /// The export's labels.
    pub labels: BTreeMap<String, String>,
    /// The hosts that may collect the export.
    pub to: HostSelector,
    /// Says which fields are encrypted, and for which hosts.
    pub seal: Option<Seal>,
}

/// A record as read from the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decoded {
    /// The record's generation number, or 0 if it cannot be read.
    pub generation: u64,
    /// The lifetime of the export. If the stored value is unreadable, the export expires when its
    /// host goes offline.
    pub life: Life,
    /// The digest of the record's content, or `None` if the record cannot be read.
    pub digest: Option<String>,
    /// The export's fields, or the reason why they cannot be read.
    pub content: Content,
    /// Set if the export's data is too large for the record and is stored separately. In that case,
    /// [`Self::content`] is known only after the data has been fetched.
    pub body: Option<Body>,
    /// Says which fields are encrypted, and for which hosts.
    pub seal: Option<Seal>,
    /// The export's labels. Empty if the record cannot be read.
    pub labels: BTreeMap<String, String>,
    /// The hosts that may collect the export. If this selector is invalid, the whole record counts
    /// as unreadable.
    pub to: HostSelector,
    /// The time when the record was written, according to the clock of the exporting host. `None`
    /// if the record contains no time.
    pub at: Option<u64>,
}

#[derive(Serialize)]
struct Written<'a> {
    v: u64,
    schema: String,
    life: String,
    session: &'a str,
    #[serde(rename = "gen")]
    generation: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    labels: Option<&'a BTreeMap<String, String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<To>,
    #[serde(skip_serializing_if = "Option::is_none")]
    seal: Option<&'a Seal>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fields: Option<BTreeMap<&'a str, Wire<'a>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    size: Option<usize>,
    digest: String,
}

/// A field value as JSON. Maps are sorted, so equal values have equal bytes.
#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum Wire<'a> {
    Bool(bool),
    Int(i64),
    Str(&'a str),
    List(Vec<Wire<'a>>),
    Map(BTreeMap<&'a str, Wire<'a>>),
}

fn wire(value: &Value) -> Wire<'_> {
    match value {
        Value::Bool(value) => Wire::Bool(*value),
        Value::Int(value) => Wire::Int(*value),
        Value::Str(text) => Wire::Str(text),
        Value::List(items) => Wire::List(items.iter().map(wire).collect()),
        Value::Map(entries) => {
            Wire::Map(wire_fields(entries.iter().map(|(name, value)| (name.as_str(), value))))
        }
    }
}

pub(super) fn wire_fields<'a>(
    fields: impl IntoIterator<Item = (&'a str, &'a Value)>,
) -> BTreeMap<&'a str, Wire<'a>> {
    fields.into_iter().map(|(name, value)| (name, wire(value))).collect()
}

pub(super) fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("maps have text keys and writing to memory cannot fail")
}

/// Fields as canonical JSON.
pub(crate) fn fields_json(fields: &Fields) -> Vec<u8> {
    json(&wire_fields(fields))
}

/// Parses fields from JSON. Returns `None` if the bytes are not valid fields.
pub(crate) fn fields_of(bytes: &[u8]) -> Option<Fields> {
    match serde_json::from_slice(bytes) {
        Ok(Json::Object(map)) => values(map).ok(),
        _ => None,
    }
}

/// Encodes a record for an export of this resource kind.
pub fn encode(kind: &str, record: &Record) -> Vec<u8> {
    written(kind, record, None)
}

/// Like [`encode`], but encodes the fields separately from the record. Returns three values:
///
/// 1. The encoded record, without the fields.
/// 2. A [`Body`], which holds the digest and the size of the encoded fields.
/// 3. The encoded fields.
pub fn encode_apart(kind: &str, record: &Record) -> (Vec<u8>, Body, Vec<u8>) {
    let bytes = json(&wire_fields(&record.fields));
    let body = Body { digest: sha256(&bytes), size: bytes.len() };
    (written(kind, record, Some(&body)), body, bytes)
}

fn written(kind: &str, record: &Record, body: Option<&Body>) -> Vec<u8> {
    let about = About { labels: &record.labels, to: &record.to, seal: record.seal.as_ref() };
    let plain = record.labels.is_empty() && record.to.is_everybody() && record.seal.is_none();
    let more = body.is_some() || matches!(record.life, Life::For(_));
    // Older agents reject a short lifetime and any unknown key, but accept any text as the session.
    let mut session = record.session.clone();
    if record.life.is_short() {
        session = format!("{}/{session}", record.life);
    }
    json(&Written {
        v: match plain {
            _ if record.seal.is_some() => VERSION_WITH_SEAL,
            _ if more => VERSION_WITH_MORE,
            true => VERSION,
            false => VERSION_WITH_TERMS,
        },
        seal: about.seal,
        labels: (!plain).then_some(&record.labels),
        to: (!plain).then(|| to_wire(&record.to)),
        schema: format!("{kind}@{SCHEMA}"),
        life: record.life.in_checksum().to_string(),
        session: &session,
        generation: record.generation,
        fields: body.is_none().then(|| wire_fields(&record.fields)),
        body: body.map(|body| body.digest.clone()),
        size: body.map(|body| body.size),
        digest: match body {
            Some(body) => digest_with(body.digest.clone(), about),
            None => digest_of(&record.fields, about),
        },
    })
}

/// Extracts the time from the text `SESSION@TIME`. The time is in seconds since 1970, and comes
/// from the clock of the exporting host.
fn written_at(session: &str) -> Option<u64> {
    session.rsplit_once('@')?.1.parse().ok()
}

/// Extracts the lifetime from the text `LIFETIME/SESSION@TIME`.
fn short_life(session: &str) -> Option<Life> {
    Life::parse(session.split_once('/')?.0)
}

/// Decodes an export record. The parameter `kind` is the export's resource kind. If the record is
/// invalid, the field `content` of the result gives the reason.
pub fn decode(kind: &str, bytes: &[u8]) -> Decoded {
    if bytes.len() > RECORD_BYTES_MAX {
        let (bytes, most) = (bytes.len(), RECORD_BYTES_MAX);
        let why = format!("it has {bytes} bytes; the limit is {most}");
        return unreadable(broken(why));
    }
    decode_any(kind, bytes)
}

/// Like [`decode`], but accepts a record of any length. Use it for records that this host wrote
/// itself.
pub fn decode_any(kind: &str, bytes: &[u8]) -> Decoded {
    read(kind, bytes).unwrap_or_else(unreadable)
}

fn unreadable(content: Content) -> Decoded {
    Decoded {
        generation: 0,
        life: Life::Session,
        digest: None,
        content,
        body: None,
        seal: None,
        labels: BTreeMap::new(),
        to: HostSelector::everybody(),
        at: None,
    }
}

fn read(kind: &str, bytes: &[u8]) -> Result<Decoded, Content> {
    let mut map: serde_json::Map<String, Json> =
        serde_json::from_slice(bytes).map_err(|_| broken("it is not a JSON object"))?;
    let version = map.remove("v");
    let form = match &version {
        Some(Json::Number(version)) => match version.as_u64() {
            Some(form @ VERSION..=VERSION_WITH_SEAL) => form,
            _ => {
                return Err(Content::Unknown(format!(
                    "it uses version {version} of the export format; upgrade quorate on this host"
                )));
            }
        },
        _ => return Err(broken("its format version is missing")),
    };
    let schema = text(&mut map, "schema")?;
    let life = life(form, &text(&mut map, "life")?)?;
    let session = text(&mut map, "session")?;
    let life = short_life(&session).filter(|it| it.in_checksum() == life).unwrap_or(life);
    let at = written_at(&session);
    let generation = generation(&mut map)?;
    let declared = text(&mut map, "digest")?;
    let with_terms = map.contains_key("labels") || map.contains_key("to");
    let apart = form >= VERSION_WITH_MORE && map.contains_key("body");
    let said =
        if apart { StoredFields::Body(named_body(&mut map)?) } else { StoredFields::of(&mut map)? };
    let (labels, to) = match form {
        VERSION_WITH_TERMS | VERSION_WITH_SEAL => terms(&mut map)?,
        VERSION_WITH_MORE if with_terms => terms(&mut map)?,
        _ => (BTreeMap::new(), HostSelector::everybody()),
    };
    let seal = match form {
        VERSION_WITH_SEAL => Some(named_seal(&mut map, &to)?),
        _ => None,
    };
    if let Some(key) = map.keys().next() {
        return Err(broken(format!("it has the unknown key `{}`", shown(key))));
    }
    let about = About { labels: &labels, to: &to, seal: seal.as_ref() };
    let checked = check_schema(kind, &schema).and_then(|()| said.check(&declared, about));
    let (content, body, digest) = match checked {
        Err(content) => (content, None, None),
        Ok((content, body)) => (content, body, Some(declared)),
    };
    Ok(Decoded { generation, life, digest, content, body, seal, labels, to, at })
}

/// The two ways to store an export's fields: in the record itself, or under separate keys.
enum StoredFields {
    Inline(serde_json::Map<String, Json>),
    Body(Body),
}

impl StoredFields {
    fn of(map: &mut serde_json::Map<String, Json>) -> Result<Self, Content> {
        match map.remove("fields") {
            Some(Json::Object(fields)) => Ok(StoredFields::Inline(fields)),
            _ => Err(broken("its fields are missing")),
        }
    }

    /// Verifies the stored fields against a digest. The parameter `declared` is the digest from the
    /// export's record. Returns the export's content if the digest matches.
    fn check(self, declared: &str, about: About<'_>) -> Result<(Content, Option<Body>), Content> {
        let (found, content, body) = match self {
            StoredFields::Inline(fields) => {
                let fields = values(fields)?;
                let found = digest(&fields);
                let content = match about.seal {
                    Some(seal) => seal.content(fields),
                    None => Content::Fields(fields),
                };
                (found, content, None)
            }
            StoredFields::Body(body) => (body.digest.clone(), body.unread(), Some(body)),
        };
        if digest_with(found, about) != declared {
            return Err(broken("its checksum does not match its fields"));
        }
        Ok((content, body))
    }
}

/// Fields as a JSON object.
pub fn json_fields(fields: &Fields) -> serde_json::Map<String, Json> {
    let all = serde_json::to_value(wire_fields(fields)).ok();
    all.and_then(|all| all.as_object().cloned()).unwrap_or_default()
}

fn check_schema(kind: &str, schema: &str) -> Result<(), Content> {
    let version = schema.strip_prefix(kind).and_then(|rest| rest.strip_prefix('@'));
    match version.map(str::parse::<u64>) {
        Some(Ok(SCHEMA)) => Ok(()),
        Some(Ok(version)) => Err(Content::Unknown(format!(
            "it uses version {version} of the `{kind}` format; upgrade quorate on this host"
        ))),
        _ => Err(broken(format!(
            "it has the format `{}`, which does not fit a `{kind}` resource",
            shown(schema)
        ))),
    }
}

fn life(form: u64, text: &str) -> Result<Life, Content> {
    match Life::parse(text) {
        Some(Life::For(_)) | None if form < VERSION_WITH_MORE => {}
        Some(life) => return Ok(life),
        None => {}
    }
    Err(broken(format!("its `lifetime` has the invalid value `{}`", shown(text))))
}

fn generation(map: &mut serde_json::Map<String, Json>) -> Result<u64, Content> {
    let value = map.remove("gen").as_ref().and_then(Json::as_u64);
    value
        .filter(|value| *value <= GENERATION_MAX)
        .ok_or_else(|| broken("its generation number is missing"))
}

pub(super) fn text(map: &mut serde_json::Map<String, Json>, key: &str) -> Result<String, Content> {
    match map.remove(key) {
        Some(Json::String(text)) => Ok(text),
        _ => Err(broken(format!("the key `{key}` is missing or is not text"))),
    }
}

/// Converts a JSON object to a map from names to [`Value`]s. The caller chooses the map type `T`,
/// for example `Fields`.
pub(crate) fn values<T>(map: serde_json::Map<String, Json>) -> Result<T, Content>
where
    T: FromIterator<(String, Value)>,
{
    map.into_iter().map(|(name, json)| Ok((name.clone(), value(&name, json)?))).collect()
}

fn value(field: &str, json: Json) -> Result<Value, Content> {
    Ok(match json {
        Json::Bool(value) => Value::Bool(value),
        Json::String(text) => Value::Str(text),
        Json::Number(number) => Value::Int(number.as_i64().ok_or_else(|| {
            broken(format!(
                "the value {number} of the field `{}` is not a 64-bit integer",
                shown(field)
            ))
        })?),
        Json::Array(items) => {
            Value::List(items.into_iter().map(|item| value(field, item)).collect::<Result<_, _>>()?)
        }
        Json::Object(map) => Value::Map(values(map)?),
        Json::Null => return Err(broken(format!("the field `{}` is null", shown(field)))),
    })
}

pub(super) fn broken(text: impl Into<String>) -> Content {
    Content::Broken(text.into())
}

pub(crate) fn sha256(bytes: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(bytes)))
}

/// Hashes the canonical JSON of these fields. The result has the form `sha256:HEX`.
pub fn digest(fields: &Fields) -> String {
    sha256(&json(&wire_fields(fields)))
}

/// The metadata in an export record: labels, recipients and encryption data.
#[derive(Clone, Copy, Debug)]
pub struct About<'a> {
    /// The export's labels.
    pub labels: &'a BTreeMap<String, String>,
    /// The hosts that may collect the export.
    pub to: &'a HostSelector,
    /// Says which fields are encrypted, and for which hosts.
    pub seal: Option<&'a Seal>,
}

/// The digest of a record's whole content: its fields, labels, recipients and encryption data. For
/// a record that has only fields, the result is the same as from [`digest`].
pub fn digest_of(fields: &Fields, about: About<'_>) -> String {
    digest_with(digest(fields), about)
}

pub(crate) fn digest_with(fields: String, about: About<'_>) -> String {
    let About { labels, to, seal } = about;
    match seal {
        None if labels.is_empty() && to.is_everybody() => fields,
        None => sha256(&json(&(fields, labels, to_wire(to)))),
        Some(seal) => sha256(&json(&(fields, labels, to_wire(to), seal))),
    }
}

/// The maximum size of one export's JSON-encoded fields, in bytes.
pub const BODY_BYTES_MAX: usize = 16 << 20;
/// The size of one piece, in bytes. The fields of a large export are stored in pieces (see
/// [`Body`]). Two pieces fit into one transaction.
pub const CHUNK_BYTES: usize = 500 << 10;

/// A reference to an export's fields, used when they are too large to fit into the export's record.
/// The fields (the "body") are then stored in pieces under separate keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Body {
    /// The digest of the whole body, in the form `sha256:HEX`.
    pub digest: String,
    /// The size of the whole body, in bytes.
    pub size: usize,
}

impl Body {
    /// The number of pieces (chunks) that the body is split into for storage.
    pub fn chunks(&self) -> usize {
        self.size.div_ceil(CHUNK_BYTES)
    }

    /// The size in bytes of one piece of the body. The parameter `number` is the piece's index.
    pub fn bytes_of(&self, number: usize) -> usize {
        self.size.saturating_sub(number * CHUNK_BYTES).min(CHUNK_BYTES)
    }

    /// Returns a placeholder that stands in for the export's fields until this host has fetched
    /// them.
    pub fn unread(&self) -> Content {
        Content::Unknown(format!("its content of {} bytes is still being downloaded", self.size))
    }
}

/// Splits a body into pieces, in order.
pub fn pieces(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    bytes.chunks(CHUNK_BYTES)
}

/// Parses `bytes` as the fields of a large export. The parameter `body` gives the expected size and
/// digest of the bytes. If the size or the digest differs, the content is marked as broken.
pub fn content_of(body: &Body, bytes: &[u8]) -> Content {
    if bytes.len() != body.size || sha256(bytes) != body.digest {
        return broken("its content has the wrong checksum or size");
    }
    let fields = match serde_json::from_slice(bytes) {
        Ok(Json::Object(map)) => values::<Fields>(map),
        _ => Err(broken("its content is not a JSON object")),
    };
    fields.map_or_else(|content| content, Content::Fields)
}

/// Reads the digest and the size of a [`Body`] from an export record.
pub(crate) fn named_body(map: &mut serde_json::Map<String, Json>) -> Result<Body, Content> {
    let digest = text(map, "body")?;
    let digits = digest.strip_prefix("sha256:").unwrap_or_default();
    let plain = digits.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    if digits.len() != 64 || !plain {
        return Err(broken("the checksum of its content is not valid"));
    }
    let size = map.remove("size").as_ref().and_then(Json::as_u64);
    let size = size.ok_or_else(|| broken("the size of its content is missing"))?;
    match usize::try_from(size) {
        Ok(size) if (1..=BODY_BYTES_MAX).contains(&size) => Ok(Body { digest, size }),
        _ => Err(broken(format!(
            "its content has {size} bytes; the limit is {BODY_BYTES_MAX} bytes"
        ))),
    }
}

/// The field name under which the ciphertext of all sealed fields is stored. The name cannot
/// collide with a real field of any resource kind.
pub const SEALED: &str = "(sealed)";
/// The maximum number of recipients of an encrypted export. The recipients are the hosts listed in
/// the export's `to` field.
pub const HOSTS_MAX: usize = 64;
/// The maximum number of sealed fields in one export.
const FIELDS_MAX: usize = 32;
/// The maximum length of one host's entry in [`Seal::keys`], in bytes.
const KEY_BYTES_MAX: usize = 256;

/// Says which fields of an export are encrypted, and for which hosts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Seal {
    /// The names of the encrypted fields, sorted.
    pub fields: BTreeSet<String>,
    /// For each recipient host, the key data that it needs to decrypt the fields, in base64.
    pub keys: BTreeMap<String, String>,
}

/// The content of a partly encrypted export: its readable fields and its sealed (encrypted) fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sealed {
    /// The fields that every host can read.
    pub open: Fields,
    /// Says which fields are encrypted, and for which hosts.
    pub seal: Seal,
    /// The ciphertext of the sealed fields.
    pub bytes: String,
}

impl Seal {
    /// Describes the encryption for the user, for example `encrypted for 2 hosts`.
    pub fn words(&self) -> String {
        sealed_to(self.keys.len())
    }

    /// The names of the sealed fields, in one line.
    pub fn names(&self) -> String {
        let names: Vec<String> = self.fields.iter().map(|name| shown(name)).collect();
        names.join(", ")
    }

    /// Checks the size limits, such as the maximum numbers of encrypted fields and of hosts. Also
    /// checks that the fields are encrypted only for recipients of the export.
    fn check(&self, to: &HostSelector) -> Result<(), Content> {
        let bounds = (1..=FIELDS_MAX).contains(&self.fields.len())
            && (1..=HOSTS_MAX).contains(&self.keys.len())
            && self.keys.values().all(|key| key.len() <= KEY_BYTES_MAX);
        if !bounds || self.fields.contains(SEALED) {
            return Err(broken("the list of encrypted fields and their recipients is not valid"));
        }
        let named = |host: &String| match to {
            HostSelector::Names(names) => names.contains(host),
            HostSelector::Labels(_) => false,
        };
        let hosts = self.keys.keys().all(|host| HostName::parse(host).is_ok() && named(host));
        hosts
            .then_some(())
            .ok_or_else(|| broken("its encryption keys do not match the hosts in its `to` list"))
    }

    /// Splits stored fields into the readable fields and the ciphertext.
    pub(in crate::exports) fn content(&self, mut fields: Fields) -> Content {
        let Some(Value::Str(bytes)) = fields.remove(SEALED) else {
            return broken("its encrypted data is missing");
        };
        if fields.keys().any(|name| self.fields.contains(name)) {
            return broken("it contains one field twice: once encrypted, and once in plain text");
        }
        Content::Sealed(Arc::new(Sealed { open: fields, seal: self.clone(), bytes }))
    }
}

impl Sealed {
    /// All fields as they are stored, including the ciphertext.
    pub fn fields(&self) -> Fields {
        let mut fields = self.open.clone();
        fields.insert(SEALED, Value::Str(self.bytes.clone()));
        fields
    }
}

/// Reads the record's entry `seal`, which says which fields are encrypted, and for which hosts.
/// Each of these hosts must be among the export's recipients, given by the parameter `to`.
pub(crate) fn named_seal(
    map: &mut serde_json::Map<String, Json>,
    to: &HostSelector,
) -> Result<Seal, Content> {
    let seal =
        map.remove("seal").ok_or_else(|| broken("the list of its encrypted fields is missing"))?;
    let seal: Seal = serde_json::from_value(seal)
        .map_err(|_| broken("the list of encrypted fields and their recipients is not valid"))?;
    seal.check(to)?;
    Ok(seal)
}

/// Formats the number of hosts that can decrypt an export, for example `encrypted for 2 hosts`.
pub fn sealed_to(hosts: usize) -> String {
    match hosts {
        1 => "encrypted for 1 host".to_owned(),
        _ => format!("encrypted for {hosts} hosts"),
    }
}

/// The maximum number of patterns in an export's list of recipients. Every host that reads the
/// export compiles all of these patterns.
const PATTERNS_MAX: usize = 64;

/// Says which hosts may collect an export. This is the stored form of a [`HostSelector`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub(crate) enum To {
    /// Hosts whose name matches one of these patterns.
    Names(Vec<String>),
    /// Hosts whose labels meet all of these conditions.
    Labels(BTreeMap<String, Label>),
}

/// A condition on one label of a host. It checks either the label's value or whether the label
/// exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub(crate) enum Label {
    Exists(bool),
    Is(String),
    Glob(String),
    Regex(String),
    Any(Vec<Label>),
    Not(Box<Label>),
}

pub(crate) fn to_wire(to: &HostSelector) -> To {
    match to {
        HostSelector::Names(names) => To::Names(names.clone()),
        HostSelector::Labels(tests) => To::Labels(
            tests
                .iter()
                .map(|(key, test)| {
                    let label = match test {
                        LabelTest::Exists(wanted) => Label::Exists(*wanted),
                        LabelTest::Matches(matcher) => label(matcher),
                    };
                    (key.clone(), label)
                })
                .collect::<BTreeMap<_, _>>(),
        ),
    }
}

/// The label conditions of a selector, as JSON. `None` if the selector matches hosts by name.
pub(crate) fn labels_to_json(to: &HostSelector) -> Option<Json> {
    let To::Labels(labels) = to_wire(to) else { return None };
    serde_json::to_value(labels).ok()
}

/// Converts label conditions from JSON back to a selector. This is the reverse of
/// [`labels_to_json`].
pub(crate) fn labels_of_json(labels: Json) -> Option<HostSelector> {
    of_wire(To::Labels(serde_json::from_value(labels).ok()?)).ok()
}

fn label(matcher: &Matcher) -> Label {
    match matcher {
        Matcher::Is(text) => Label::Is(text.clone()),
        Matcher::Glob(text) => Label::Glob(text.clone()),
        Matcher::Regex(text) => Label::Regex(text.clone()),
        Matcher::Any(all) => Label::Any(all.iter().map(label).collect()),
        Matcher::Not(one) => Label::Not(Box::new(label(one))),
    }
}

/// Converts the stored form to a selector.
pub(crate) fn of_wire(to: To) -> Result<HostSelector, Content> {
    Ok(match to {
        To::Names(names) => HostSelector::Names(names),
        To::Labels(labels) => HostSelector::Labels(
            labels
                .into_iter()
                .map(|(key, one)| {
                    let test = match one {
                        Label::Exists(wanted) => LabelTest::Exists(wanted),
                        other => LabelTest::Matches(matcher(other)?),
                    };
                    Ok((key, test))
                })
                .collect::<Result<_, Content>>()?,
        ),
    })
}

fn matcher(label: Label) -> Result<Matcher, Content> {
    Ok(match label {
        Label::Exists(_) => {
            return Err(broken("its `to` setting has an invalid condition on a label"));
        }
        Label::Is(text) => Matcher::Is(text),
        Label::Glob(text) => Matcher::Glob(text),
        Label::Regex(text) => Matcher::Regex(text),
        Label::Any(all) => Matcher::Any(all.into_iter().map(matcher).collect::<Result<_, _>>()?),
        Label::Not(one) => Matcher::Not(Box::new(matcher(*one)?)),
    })
}

fn patterns(label: &Label) -> usize {
    match label {
        Label::Any(all) => all.iter().map(patterns).sum::<usize>().max(1),
        Label::Not(one) => patterns(one),
        _ => 1,
    }
}

pub(crate) type Terms = (BTreeMap<String, String>, HostSelector);

/// Reads the export's labels and recipients from a record.
pub(crate) fn terms(map: &mut serde_json::Map<String, Json>) -> Result<Terms, Content> {
    let mut part =
        |key: &str| map.remove(key).ok_or_else(|| broken(format!("the key `{key}` is missing")));
    let labels =
        serde_json::from_value(part("labels")?).map_err(|_| broken("its labels are not text"))?;
    let to: To =
        serde_json::from_value(part("to")?).map_err(|_| broken("its `to` list is not valid"))?;
    let many = match &to {
        To::Names(names) => names.len(),
        To::Labels(labels) => labels.values().map(patterns).sum(),
    };
    if many > PATTERNS_MAX {
        let text = format!("its `to` list has {many} patterns");
        return Err(broken(format!("{text}; the limit is {PATTERNS_MAX}")));
    }
    Ok((labels, of_wire(to)?))
}

#[cfg(test)]
mod tests;
