//! Names: resource ids, host names, and their encoding in store keys.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use thiserror::Error;

pub use quorate_protocol::Lenient;
pub use quorate_protocol::text::{counted, listed, shown, shown_up_to};

/// The percent-encoding for a key segment. Letters, digits and `._~:-` stay as they are.
const SEGMENT: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'.').remove(b'_').remove(b'~').remove(b':').remove(b'-');

/// The maximum length of an exported resource's name, in bytes.
pub const NAME_BYTES_MAX: usize = 512;

/// The kind and name of a resource, displayed as `kind[name]`. Copies are cheap: they are one
/// pointer wide and share the text.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct ResourceId(Arc<Parts>);

#[derive(PartialEq, Eq, Hash)]
struct Parts {
    kind: Arc<str>,
    name: Box<str>,
}

impl ResourceId {
    /// Creates an id without checking the parts.
    pub fn new(kind: impl Into<Arc<str>>, name: impl Into<Box<str>>) -> Self {
        ResourceId(Arc::new(Parts { kind: kind.into(), name: name.into() }))
    }

    /// The kind, such as `file`.
    pub fn kind(&self) -> &str {
        &self.0.kind
    }

    /// The name, without the `@@` of an export.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// The result of `to_string`, with a single allocation.
    pub fn text(&self) -> String {
        let mut text = String::with_capacity(self.kind().len() + self.name().len() + 2);
        text.extend([self.kind(), "[", self.name(), "]"]);
        text
    }
}

impl Ord for ResourceId {
    fn cmp(&self, other: &Self) -> Ordering {
        // Most comparisons are between copies of one id, or between ids that share their kind.
        if Arc::ptr_eq(&self.0, &other.0) {
            return Ordering::Equal;
        }
        if !Arc::ptr_eq(&self.0.kind, &other.0.kind) && self.kind() != other.kind() {
            return self.kind().cmp(other.kind());
        }
        self.name().cmp(other.name())
    }
}

impl PartialOrd for ResourceId {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for ResourceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}[{}]", self.kind(), self.name())
    }
}

impl fmt::Debug for ResourceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Why a text is not a valid host name.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum HostNameError {
    /// The text is empty.
    #[error("a host name cannot be empty")]
    Empty,
    /// The text is longer than 253 bytes, the limit of DNS names (RFC 1035, 2.3.4).
    #[error("a host name can have at most 253 characters")]
    TooLong,
    /// The text contains a character that host names cannot have.
    #[error("`{0}` is not allowed in a host name; use letters, digits, `-`, `_` and `.`")]
    Character(char),
    /// The text starts with a dot or a dash. Such a name would look like a hidden directory or a
    /// command-line flag.
    #[error("a host name must start with a letter or a digit")]
    Start,
}

/// The name of a host in its cluster. The name is also used as a directory name, so it must not
/// contain slashes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostName(Arc<str>);

impl HostName {
    /// Checks the text and returns it as a host name.
    pub fn parse(text: &str) -> Result<Self, HostNameError> {
        let first = text.chars().next().ok_or(HostNameError::Empty)?;
        if text.len() > 253 {
            return Err(HostNameError::TooLong);
        }
        if let Some(bad) =
            text.chars().find(|c| !(c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.')))
        {
            return Err(HostNameError::Character(bad));
        }
        if !first.is_ascii_alphanumeric() {
            return Err(HostNameError::Start);
        }
        Ok(HostName(text.into()))
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Encodes a text as one segment of a store key. All bytes except `A-Za-z0-9._~:-` are
/// percent-encoded, so that a slash in a name does not split the key.
pub fn encode_segment(text: &str) -> String {
    utf8_percent_encode(text, SEGMENT).to_string()
}

/// Decodes a key segment. Returns `None` if [`encode_segment`] could not have produced the segment.
pub fn decode_segment(segment: &str) -> Option<String> {
    let text = percent_decode_str(segment).decode_utf8().ok()?.into_owned();
    (encode_segment(&text) == segment).then_some(text)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn name_with_a_slash_becomes_one_segment() {
        assert_eq!(encode_segment("/tmp/x"), "%2Ftmp%2Fx");
        assert_eq!(decode_segment("%2Ftmp%2Fx").as_deref(), Some("/tmp/x"));
    }

    #[test]
    fn non_canonical_segments_are_not_decoded() {
        assert_eq!(decode_segment("%2ftmp"), None, "lower-case hex is not our form");
        assert_eq!(decode_segment("a b"), None);
        assert_eq!(decode_segment("%FF"), None);
    }

    #[test]
    fn host_names_reject_path_parts() {
        assert!(HostName::parse("h1.example").is_ok());
        for bad in ["", ".", "..", "a/b", "-x", "a b"] {
            assert!(HostName::parse(bad).is_err(), "{bad:?}");
        }
    }

    proptest! {
        #[test]
        fn names_survive_encoding_as_a_key_segment(name in "\\PC{0,60}") {
            let segment = encode_segment(&name);
            prop_assert!(!segment.contains('/'));
            prop_assert_eq!(decode_segment(&segment), Some(name));
        }
    }
}
