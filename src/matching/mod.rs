//! Decides whether an export matches a rule, and evaluates the templates of the rule.
//!
//! All expressions and templates come from this host's files. Data from an exporting host is never
//! run as a template or an expression. Only one part of an export is compiled: the list of host
//! patterns in `to`. All functions here run in bounded time.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::ident::HostName;
use crate::seal::PrivateKey;
use crate::spec::{Fields, HostSelector};

mod conditions;
mod eval;
mod pattern;
mod site;
mod template;
mod vars;

pub use pattern::{Globs, Labels, Pattern};
pub(crate) use site::{Bound, Read, SiteTemplate, Work};
pub use template::{
    AtLine, CompileError, Expression, Finding, Rendered, Scope, Template, TemplateError,
    literal_prefix,
};
pub use vars::Vars;

pub use self::conditions::{Filter, Miss};

/// The host on which a rule is evaluated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ThisHost {
    /// The host's name.
    pub host: HostName,
    /// The labels that an operator gave the host.
    pub labels: BTreeMap<String, String>,
    /// Facts that the host has detected about itself.
    pub facts: BTreeMap<String, String>,
    /// The private key for fields that were sealed for this host. `None` if it is not available.
    pub key: Option<Arc<PrivateKey>>,
}

impl ThisHost {
    /// A host with a name, but without other data.
    pub fn new(host: HostName) -> Self {
        ThisHost { host, labels: BTreeMap::new(), facts: BTreeMap::new(), key: None }
    }
}

/// Describes one export. A rule's conditions and templates read this data.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// The name that the export is published under.
    pub name: &'a str,
    /// The export's kind.
    pub kind: &'a str,
    /// The exporting host.
    pub host: &'a HostName,
    /// The channel.
    pub channel: &'a str,
    /// The labels of the export.
    pub labels: &'a BTreeMap<String, String>,
    /// The labels that an operator gave the exporting host.
    pub host_labels: &'a BTreeMap<String, String>,
    /// The export's fields.
    pub fields: &'a Fields,
}

/// Whether `selector` includes a host. An invalid selector includes no host.
pub fn is_among(
    selector: &HostSelector,
    host: &HostName,
    labels: &BTreeMap<String, String>,
) -> bool {
    Hosts::new(selector).is_ok_and(|hosts| hosts.has(host, labels))
}

/// A compiled selector of hosts.
#[derive(Debug)]
pub enum Hosts {
    /// Every host.
    All,
    /// Hosts whose name matches one of these patterns.
    Names(Globs),
    /// Hosts whose labels match.
    Labels(Labels),
}

impl Hosts {
    /// Compiles a selector, or returns why it is invalid.
    pub fn new(selector: &HostSelector) -> Result<Self, String> {
        match selector {
            HostSelector::Names(_) if selector.is_everybody() => Ok(Hosts::All),
            HostSelector::Names(globs) => Globs::new(globs).map(Hosts::Names),
            HostSelector::Labels(tests) => Labels::new(tests).map(Hosts::Labels),
        }
    }

    /// Whether the selector matches the host that has this name and these labels.
    pub fn has(&self, host: &HostName, labels: &BTreeMap<String, String>) -> bool {
        match self {
            Hosts::All => true,
            Hosts::Names(globs) => globs.matches(host.as_str()),
            Hosts::Labels(tests) => tests.hold(labels),
        }
    }
}

/// Checks a selector, and returns an error message if it is invalid.
pub fn check_hosts(selector: &HostSelector) -> Result<(), String> {
    match selector {
        HostSelector::Names(globs) => Globs::new(globs).map(drop),
        HostSelector::Labels(tests) => Labels::new(tests).map(drop),
    }
}

#[cfg(test)]
mod tests;
