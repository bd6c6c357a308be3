//! The groups of a site, and the selection of hosts by name, label and group.

use std::collections::BTreeMap;

use super::Source;
use quorate_base::diag::Span;
use quorate_base::ident::HostName;
use quorate_base::spec::HostSelector;
use quorate_template::matching::{Globs, Hosts, ThisHost};

pub(super) type Groups = BTreeMap<String, Group>;

/// Each name, pattern and test of labels in `groups` and `hosts`, by its text, with the place of
/// its first use.
pub(super) type HostTerms = BTreeMap<String, (HostSelector, Span)>;

pub(super) struct Group {
    pub(super) patterns: Vec<String>,
    pub(super) globs: Globs,
}

/// The compiled value of `hosts`.
pub(super) struct Selector {
    pub(super) hosts: Hosts,
    /// A host must be in all of these groups.
    pub(super) groups: Vec<String>,
    /// The keys of `hosts` in [`HostTerms`].
    pub(super) terms: Vec<String>,
    /// The value on one line, for `quorate explain`.
    pub(super) shown: String,
    pub(super) span: Span,
}

impl Selector {
    /// Whether the host is selected. `groups` are the groups of the host, and the terms in
    /// `assumed` count as matches.
    pub(super) fn selects(&self, me: &ThisHost, groups: &[&str], assumed: &[String]) -> bool {
        if assumed.contains(&self.shown) {
            return true;
        }
        let is_member = |group: &String| groups.contains(&group.as_str());
        let is_assumed = assumed.iter().any(|term| self.terms.contains(term));
        self.groups.iter().all(is_member) && (is_assumed || self.hosts.has(&me.host, &me.labels))
    }
}

/// The assumed term that puts a host into a group.
pub(super) fn group_term(group: &str) -> String {
    format!("group:{group}")
}

/// The groups that a host is in, sorted.
pub(super) fn groups_of<'g>(groups: &'g Groups, me: &ThisHost, assumed: &[String]) -> Vec<&'g str> {
    let own = groups.iter().filter(|(name, group)| {
        group.globs.matches(me.host.as_str())
            || assumed.iter().any(|term| group.patterns.contains(term) || *term == group_term(name))
    });
    own.map(|(name, _)| name.as_str()).collect()
}

/// Whether a pattern of a group matches only itself.
pub(super) fn is_name(pattern: &str) -> bool {
    HostName::parse(pattern).is_ok()
}

impl Source {
    /// The value of each `hosts` in the site and its roles.
    pub(super) fn all_selectors(&self) -> impl Iterator<Item = &Selector> {
        let declarations = self.roles.iter().flat_map(|role| &role.declarations);
        let of_overrides = self.overrides.iter().flat_map(|it| &it.selector);
        declarations.flat_map(|it| &it.selector).chain(of_overrides)
    }

    /// The text and the place of each `hosts` that selects none of these hosts, even if the terms
    /// in `assumed` match.
    pub fn unmatched_selectors(&self, hosts: &[ThisHost], assumed: &[String]) -> Vec<(&str, Span)> {
        let hosts: Vec<_> =
            hosts.iter().map(|me| (me, groups_of(&self.groups, me, assumed))).collect();
        let selects =
            |it: &Selector| hosts.iter().any(|(me, groups)| it.selects(me, groups, assumed));
        self.all_selectors()
            .filter(|it| !selects(it))
            .map(|it| (it.shown.as_str(), it.span))
            .collect()
    }

    /// Each name, pattern and test of labels in `groups` and `hosts`, with its first place.
    pub fn host_terms(&self) -> impl Iterator<Item = (&str, &HostSelector, Span)> {
        self.host_terms.iter().map(|(term, (selector, span))| (term.as_str(), selector, *span))
    }
}
