//! The groups of a site, and the selection of hosts by name, label and group.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::Source;
use super::form::{Purpose, Usage, entry, has_templates, node, scalar};
use super::read::Reader;
use super::values::one_line;
use super::variables::NamedValue;
use crate::yaml::rules::select;
use crate::yaml::tree::node::{Data, Entry, Node};
use crate::yaml::{expect, scalar as yaml_scalar};
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::ident::HostName;
use quorate_base::spec::HostSelector;
use quorate_template::matching::{Globs, Hosts, ThisHost};

pub(super) type Groups = BTreeMap<String, Group>;

/// Each name, pattern and test of labels in `groups` and `hosts`, by its text.
pub(super) type HostTerms = BTreeMap<String, HostSelector>;

pub(super) struct Group {
    pub(super) patterns: Vec<String>,
    globs: Globs,
}

/// The compiled value of `hosts`.
pub(super) struct Selector {
    hosts: Hosts,
    /// A host must be in all of these groups.
    groups: Vec<String>,
    /// The keys of `hosts` in [`HostTerms`].
    terms: Vec<String>,
    /// The value on one line, for `quorate explain`.
    pub(super) shown: String,
}

impl Selector {
    /// Whether the host is selected. `groups` are the groups of the host, and the terms in
    /// `assumed` count as matches.
    pub(super) fn has(&self, me: &ThisHost, groups: &[&str], assumed: &[String]) -> bool {
        let is_member = |group: &String| groups.contains(&group.as_str());
        let is_assumed = assumed.iter().any(|term| self.terms.contains(term));
        self.groups.iter().all(is_member) && (is_assumed || self.hosts.has(&me.host, &me.labels))
    }
}

/// The groups that a host is in, sorted.
pub(super) fn groups_of<'g>(groups: &'g Groups, me: &ThisHost, assumed: &[String]) -> Vec<&'g str> {
    let own = groups.iter().filter(|(_, group)| {
        group.globs.matches(me.host.as_str())
            || assumed.iter().any(|term| group.patterns.contains(term))
    });
    own.map(|(name, _)| name.as_str()).collect()
}

/// Whether a pattern of a group matches only itself.
fn is_name(pattern: &str) -> bool {
    HostName::parse(pattern).is_ok()
}

impl Source {
    /// The names, patterns and labels that `earlier` lacks, and that match none of `hosts`.
    #[doc(hidden)]
    pub fn new_unmatched_terms(&self, earlier: Option<&Source>, hosts: &[ThisHost]) -> Vec<String> {
        let mut unmatched = Vec::new();
        for (term, selector) in &self.host_terms {
            if !earlier.is_some_and(|it| it.host_terms.contains_key(term))
                && let Ok(selected) = Hosts::new(selector)
                && !hosts.iter().any(|it| selected.has(&it.host, &it.labels))
            {
                unmatched.push(term.clone());
            }
        }
        unmatched
    }

    /// The hosts that the groups name. Empty if the site needs the labels of a host.
    #[doc(hidden)]
    pub fn named_hosts(&self) -> BTreeSet<HostName> {
        let groups = self.groups.values().filter(|_| !self.uses_labels);
        groups.flat_map(|it| &it.patterns).filter_map(|name| HostName::parse(name).ok()).collect()
    }
}

fn empty(key: &str, span: Span) -> Diagnostic {
    Diagnostic::error(span, format!("`{key}` is empty")).with_help("give it a value, or remove it")
}

impl Reader<'_> {
    /// Reports an empty `hosts`, `if` or `for_each`, which would apply to every host.
    pub(super) fn check_not_empty(&mut self, entries: &[Entry]) {
        for Entry { key, value } in entries {
            if matches!(&*key.text, "hosts" | "if" | "for_each") && value.is_null() {
                self.sink.add(empty(&key.text, key.span));
            }
        }
    }

    /// Reads the value of `groups`.
    pub(super) fn read_groups(&mut self, value: &Rc<Node>) {
        let named = self.named_values("groups", value).unwrap_or_default();
        for NamedValue { entry: Entry { key, value }, mistake, .. } in named {
            mistake.into_iter().for_each(|found| self.sink.add(found));
            let lead = format!("the group `{}`", key.text);
            let patterns = match &value.data {
                _ if value.is_null() || !self.is_literal(&key.text, &value) => Vec::new(),
                Data::Map(_) => expect::texts(&lead, &value, &mut self.sink).unwrap_or_default(),
                _ => match select::hosts(&lead, &value, &mut self.sink) {
                    Some(HostSelector::Names(patterns)) => patterns,
                    _ => Vec::new(),
                },
            };
            if let Ok(globs) = Globs::new(&patterns) {
                self.note_names(&patterns);
                self.groups.insert(key.text.to_string(), Group { patterns, globs });
            }
        }
    }

    fn note_names(&mut self, names: &[String]) {
        for name in names {
            self.host_terms.insert(name.clone(), HostSelector::Names(vec![name.clone()]));
        }
    }

    /// Reports a template in a place that takes none.
    pub(super) fn is_literal(&mut self, key: &str, value: &Node) -> bool {
        let is_literal = !has_templates(value);
        if !is_literal {
            let found = Diagnostic::error(value.span, format!("`{key}` cannot be a template"));
            self.sink.add(found.with_help("write it out, and choose with `if`"));
        }
        is_literal
    }

    /// Reads the value of `hosts`.
    pub(super) fn selector(&mut self, value: &Node) -> Option<Selector> {
        self.is_literal("hosts", value).then_some(())?;
        let (mut groups, mut rest) = (Vec::new(), Some(value.clone()));
        if let Data::Map(entries) = &value.data {
            rest = None;
            if entries.is_empty() {
                self.sink.add(empty("hosts", value.span));
            }
            for entry in entries {
                match &*entry.key.text {
                    "groups" => {
                        groups = self.group_names(&entry.value);
                        self.check_common_host(&groups, entry.value.span);
                    }
                    "labels" => {
                        self.uses_labels = true;
                        rest = Some(node(value.span, Data::Map(vec![entry.clone()])));
                    }
                    _ => self.sink.unknown_key("", &entry.key, " in `hosts`", ["groups", "labels"]),
                }
            }
        }
        let selector = match rest {
            Some(rest) => Some(select::hosts("`hosts`", &rest, &mut self.sink)?),
            None => None,
        };
        let hosts = selector.as_ref().map_or(Ok(Hosts::All), Hosts::new).ok()?;
        let form = self.form(value, &Purpose::new("hosts", Usage::Structure));
        let shown = form.constant().as_ref().map(one_line).unwrap_or_default();

        let terms = match selector {
            Some(HostSelector::Names(names)) => {
                self.note_names(&names);
                names
            }
            Some(labels) => {
                self.host_terms.insert(shown.clone(), labels);
                vec![shown.clone()]
            }
            None => Vec::new(),
        };
        Some(Selector { hosts, groups, terms, shown })
    }

    /// Warns if no host can be in all of these groups.
    fn check_common_host(&mut self, names: &[String], span: Span) {
        let groups: Vec<&Group> = names.iter().filter_map(|name| self.groups.get(name)).collect();
        let mut lists = groups.iter().filter(|group| group.patterns.iter().all(|it| is_name(it)));
        let Some(list) = lists.next().filter(|_| groups.len() > 1) else { return };
        let is_in_all = |host: &String| groups.iter().all(|group| group.globs.matches(host));
        if !list.patterns.iter().any(is_in_all) {
            let found = Diagnostic::warning(span, "no host is in all of these groups");
            self.sink
                .add(found.with_help("to select the hosts of each, declare a group with them all"));
        }
    }

    /// Reads one name of a group, or a list of them.
    fn group_names(&mut self, value: &Node) -> Vec<String> {
        let items: Vec<&Node> = match &value.data {
            Data::List(items) => items.iter().map(|item| &**item).collect(),
            _ => vec![value],
        };
        if items.is_empty() {
            self.sink.add(Diagnostic::error(value.span, "the list of groups is empty"));
        }
        let mut names = Vec::new();
        for item in items {
            let Some(name) = yaml_scalar::text("groups", item, &mut self.sink) else { continue };
            let declared: Vec<String> = self.groups.keys().cloned().collect();
            if self.is_literal("groups", item)
                && self.is_known("group", &name, item.span, &declared)
            {
                names.push(name);
            }
        }
        names
    }

    /// The patterns of a group, as a YAML list.
    fn patterns(&self, group: &str, span: Span) -> Node {
        let patterns = self.groups.get(group).into_iter().flat_map(|group| &group.patterns);
        node(span, Data::List(patterns.map(|it| Rc::new(scalar(span, it, false))).collect()))
    }

    /// Replaces `{groups: NAME}` in the `to` of an export by the patterns of that group.
    pub(super) fn recipients(&mut self, to: &Node) -> Node {
        let Data::Map(entries) = &to.data else { return to.clone() };
        let Some(groups) = entries.iter().find(|it| &*it.key.text == "groups") else {
            return to.clone();
        };
        let names = self.group_names(&groups.value);
        if entries.len() > 1 || names.len() > 1 {
            let found =
                Diagnostic::error(to.span, "`to` takes only one group, and no labels with it");
            self.sink.add(found.with_help("declare a group for exactly these hosts"));
        }
        self.patterns(names.first().map_or("", String::as_str), to.span)
    }

    /// Turns the value of `host_groups` into the conditions that test the host's name.
    pub(super) fn group_conditions(&mut self, value: &Node) -> Node {
        let span = value.span;
        let names = self.group_names(value);
        let condition = |name: &String| {
            Rc::new(node(span, Data::Map(vec![entry("host", span, self.patterns(name, span))])))
        };
        node(span, Data::List(names.iter().map(condition).collect()))
    }
}
