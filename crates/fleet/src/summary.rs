//! The result of `init`, `join` or `apply` on one host. Over ssh, it travels as JSON.

use serde::{Deserialize, Serialize};

use super::CommandError;
use quorate_protocol::status::Status;

/// The result for one host.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    pub host: String,
    /// The exit code.
    pub code: u8,
    pub text: String,
    pub changed: bool,
    /// What has happened to each resource.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<String>,
    /// What the files would lose and gain, as a unified diff.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<String>,
    /// They are printed on standard error too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The value of `--confirm` for the undos that need consent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirm: Option<String>,
}

impl From<CommandError> for Summary {
    fn from(CommandError { code, sentence }: CommandError) -> Self {
        Summary { code, text: format!("failed: {sentence}"), ..Summary::default() }
    }
}

/// Such as `converged on deploy 7`.
pub(super) fn converged(status: &Status) -> String {
    let deploy = status.deploy.as_ref().and_then(|deploy| deploy.id);
    deploy.map_or("converged".to_owned(), |id| format!("converged on deploy {id}"))
}
