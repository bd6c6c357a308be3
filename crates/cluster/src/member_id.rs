//! Converts member IDs and cluster IDs to and from hex text, the format that etcd's tools use.

/// Formats a member or cluster id as hex digits, as etcd's tools do. A JSON number could not hold
/// the id exactly.
pub fn show_id(id: u64) -> String {
    format!("{id:016x}")
}

/// Parses an id in the format of [`show_id`].
pub fn parse_id(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}

/// Serializes IDs as hex strings.
pub(crate) mod hex {
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(id: &u64, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(&super::show_id(*id))
    }

    pub(crate) fn deserialize<'d, D: Deserializer<'d>>(d: D) -> Result<u64, D::Error> {
        let text = String::deserialize(d)?;
        super::parse_id(&text).ok_or_else(|| serde::de::Error::custom("not a hex id"))
    }
}

/// Serializes optional IDs as hex strings.
pub(crate) mod optional_hex {
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(id: &Option<u64>, s: S) -> Result<S::Ok, S::Error> {
        match id {
            Some(id) => s.serialize_some(&super::show_id(*id)),
            None => s.serialize_none(),
        }
    }

    pub(crate) fn deserialize<'d, D: Deserializer<'d>>(d: D) -> Result<Option<u64>, D::Error> {
        let Some(text) = Option::<String>::deserialize(d)? else {
            return Ok(None);
        };
        super::parse_id(&text).map(Some).ok_or_else(|| serde::de::Error::custom("not a hex id"))
    }
}
