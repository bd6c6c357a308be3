//! Records in words how the rules evaluate one export, for the explanations of [`super::trace`].

use crate::exports::operator_settings::policy::Policy;
use crate::exports::records::record::shown;
use quorate_base::spec::HostSelector;
use quorate_template::matching::{Globs, ThisHost};

/// A human-readable log of how the rules evaluated one export.
#[derive(Debug, Default)]
pub(super) struct Trace {
    /// One line for each step of the evaluation, in order. A line has a keyword, such as `set`, and
    /// a description.
    pub(super) lines: Vec<(String, String)>,
    /// The first rule that did not select the export, and the condition that failed.
    pub(super) nearest: Option<(String, String)>,
    /// Whether a rule selected the export.
    pub(super) claimed: bool,
}

impl Trace {
    pub(super) fn say(&mut self, word: &str, text: impl Into<String>) {
        self.lines.push((word.to_owned(), text.into()));
    }
}

/// A policy rule in words: `rule 2: web* may export file`.
pub(super) fn policy_rule(number: usize, policy: &Policy) -> String {
    let rule = match policy {
        Policy::Rules(rules) => rules.get(number.saturating_sub(1)),
        _ => None,
    };
    let Some(rule) = rule else { return format!("rule {number}") };
    let list = |globs: &[String], all: &str, lead: &str| match globs {
        [one] if one == "*" => all.to_owned(),
        globs => format!("{lead}{}", globs.join(", ")),
    };
    let hosts = match &rule.hosts {
        all if all.is_everybody() => "every host".to_owned(),
        HostSelector::Names(names) => names.join(", "),
        HostSelector::Labels(tests) => {
            let keys: Vec<&str> = tests.keys().map(String::as_str).collect();
            format!("hosts selected by label ({})", keys.join(", "))
        }
    };
    let verb = if rule.allow { "may export" } else { "may not export" };
    let kinds = list(&rule.kinds, "anything", "");
    let names = list(&rule.names, "", " named ");
    let channels = list(&rule.channels, "", " to channel ");
    format!("rule {number}: {hosts} {verb} {kinds}{names}{channels}")
}

/// Explains why this host is one of the export's recipients.
pub(super) fn to_us(to: &HostSelector, me: &ThisHost) -> String {
    match to {
        all if all.is_everybody() => "everybody".to_owned(),
        HostSelector::Names(names) => {
            let fits = |name: &&String| {
                let one = std::slice::from_ref(*name);
                Globs::new(one).is_ok_and(|glob| glob.matches(me.host.as_str()))
            };
            let name = names.iter().find(fits).map(|name| shown(name)).unwrap_or_default();
            format!("{name} matches {}", me.host)
        }
        HostSelector::Labels(_) => format!("the labels of {} match", me.host),
    }
}
