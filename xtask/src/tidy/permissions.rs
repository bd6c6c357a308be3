//! The contents of `xtask/tidy.toml`.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::layers::Layers;
use super::pure::Pure;

/// The file that says what the code may use.
pub(super) const PERMISSIONS: &str = "xtask/tidy.toml";

/// The features and modules that the code may use.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Permissions {
    /// Features that only the tested agent has, each as `PACKAGE/FEATURE` and with the reason.
    #[serde(default)]
    pub(super) harmless_features: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) pure: Pure,
    /// The top-level modules of a crate in their order, by the folder of the crate.
    #[serde(default)]
    pub(super) stages: BTreeMap<String, Vec<String>>,
    #[serde(default)]
    pub(super) layers: Layers,
}
