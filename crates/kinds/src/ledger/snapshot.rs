//! The state of a path, as the ledger stores it.

use serde::{Deserialize, Serialize};

use quorate_machine::attributes::ExtendedAttributes;
use quorate_machine::bytes::Bytes;
use quorate_machine::permissions::Attributes;

/// The tokens of a missing path and of a directory, and the start of the token of a link.
pub(crate) const MISSING: &str = "missing";

pub(crate) const DIRECTORY: &str = "directory";

pub(crate) const LINK: &str = "link ";

/// What is at a path. A link at its end is not followed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Snapshot {
    Missing,
    File {
        sha256: String,
        attributes: Attributes,
        #[serde(default, skip_serializing_if = "ExtendedAttributes::is_empty")]
        extended: ExtendedAttributes,
    },
    Link {
        target: Bytes,
        attributes: Attributes,
    },
    Directory {
        attributes: Attributes,
        empty: bool,
        #[serde(default, skip_serializing_if = "ExtendedAttributes::is_empty")]
        extended: ExtendedAttributes,
    },
    Special,
}
