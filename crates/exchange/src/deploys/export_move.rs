//! An export that a deploy moves to another host, as the record of the deploy stores it.

use serde::{Deserialize, Serialize};

use crate::exports::Address;

/// An export that passes from one host to another. Once the new one is published, the voters
/// withdraw the old one if its host is offline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "[String; 2]", try_from = "[String; 2]")]
pub struct ExportMove {
    pub old: Address,
    pub new: Address,
}

impl From<ExportMove> for [String; 2] {
    fn from(ExportMove { old, new }: ExportMove) -> Self {
        [old, new].map(|address| address.path())
    }
}

impl TryFrom<[String; 2]> for ExportMove {
    type Error = &'static str;

    fn try_from([old, new]: [String; 2]) -> Result<Self, Self::Error> {
        let read = |path: &str| Address::from_path(path).ok_or("the path of an export is invalid");
        Ok(ExportMove { old: read(&old)?, new: read(&new)? })
    }
}
