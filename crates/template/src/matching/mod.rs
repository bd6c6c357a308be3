//! Decides whether an export matches a rule.
//!
//! All expressions and templates come from this host's files. Data from an exporting host is never
//! run as a template or an expression. Only one part of an export is compiled: the list of host
//! patterns in `to`. All functions here run in bounded time.

use std::collections::BTreeMap;

use quorate_base::ident::HostName;
use quorate_base::spec::HostSelector;

mod conditions;
mod pattern;

pub use pattern::{Globs, Labels, Pattern};

pub use self::conditions::{Filter, Miss};
pub use crate::{
    AtLine, CompileError, Expression, Finding, Rendered, Scope, Subject, Template, TemplateError,
    ThisHost, Vars, literal_prefix,
};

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
