//! Compiles the groups of a site, and each key `hosts`.

use std::rc::Rc;

use super::form::{Purpose, Usage, entry, has_templates, node, scalar};
use super::hosts::{Group, Selector, is_name};
use super::reader::Reader;
use super::values::one_line;
use super::variables::NamedValue;
use crate::yaml::rules::select;
use crate::yaml::tree::node::{Data, Entry, Node};
use crate::yaml::{expect, scalar as yaml_scalar};
use quorate_base::diag::{Diagnostic, Span, nearest};
use quorate_base::spec::HostSelector;
use quorate_template::matching::{Globs, Hosts};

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
        let lists: Vec<_> = named.iter().map(|group| group.entry.value.clone()).collect();
        for NamedValue { entry: Entry { key, value }, mistake, .. } in named {
            mistake.into_iter().for_each(|found| self.sink.add(found));
            let lead = format!("the group `{}`", key.text);
            let patterns = match &value.data {
                _ if value.is_null() || !self.is_literal(&key.text, &value) => Vec::new(),
                Data::Map(_) => {
                    expect::texts(&lead, &value, &mut self.sink);
                    self.sink.advise(
                        "list only the hosts, as in `web: [h1, h2]`; `overrides` sets variables",
                    );
                    Vec::new()
                }
                _ => match select::hosts(&lead, &value, &mut self.sink) {
                    Some(HostSelector::Names(patterns)) => patterns,
                    _ => Vec::new(),
                },
            };
            if let Ok(globs) = Globs::new(&patterns) {
                self.note_names(&value);
                self.groups.insert(key.text.to_string(), Group { patterns, globs });
            }
        }
        for list in lists {
            self.check_host_names(&list, "groups");
        }
    }

    fn note_names(&mut self, list: &Node) {
        for item in list.items().unwrap_or_default() {
            let Some(name) = item.text() else { continue };
            let selector = HostSelector::Names(vec![name.to_owned()]);
            self.host_terms.entry(name.to_owned()).or_insert((selector, item.span));
        }
    }

    /// Reports a template in a place that takes none.
    pub(super) fn is_literal(&mut self, key: &str, value: &Node) -> bool {
        let is_literal = !has_templates(value);
        if !is_literal {
            let found = Diagnostic::error(value.span, format!("`{key}` cannot be a template"));
            self.sink.add(found.with_help(match key {
                "template" => {
                    "name a fixed file, and choose with `if`; literal text belongs in `content`"
                }
                _ => "write it out, and choose with `if`",
            }));
        }
        is_literal
    }

    /// Reads the value of `hosts`.
    pub(super) fn selector(&mut self, value: &Node) -> Option<Selector> {
        self.is_literal("hosts", value).then_some(())?;
        if self.refuses_bare_group(value, "hosts") {
            return None;
        }
        self.check_host_names(value, "hosts");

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
                        rest = Some(node(value.span, Data::Map(vec![entry.clone()])));
                    }
                    key => {
                        let known = ["groups", "labels"];
                        self.sink.unknown_key("", &entry.key, " in `hosts`", known);
                        if nearest(key, known).is_none() {
                            self.sink.advise(
                                "write `[HOST]`, `{groups: NAME}` or `{labels: {KEY: VALUE}}`",
                            );
                        }
                    }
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
                self.note_names(value);
                names
            }
            Some(labels) => {
                self.host_terms.entry(shown.clone()).or_insert((labels, value.span));
                vec![shown.clone()]
            }
            None => Vec::new(),
        };
        Some(Selector { hosts, groups, terms, shown, span: value.span })
    }

    /// Reports `hosts: web` or `to: web` for a group, which would select a host with that name.
    fn refuses_bare_group(&mut self, value: &Node, key: &str) -> bool {
        let Some(name) = value.text() else { return false };
        // A group can have the name of one of its hosts.
        let is_other = |group: &Group| group.patterns != [name];
        if !self.groups.get(name).is_some_and(is_other) {
            return false;
        }
        let found = Diagnostic::error(value.span, format!("`{name}` is a group, not a host"));
        let help = format!("to select the group, write `{key}: {{groups: {name}}}`");
        self.sink.add(found.with_help(help));
        true
    }

    /// Warns if no host can be in all of these groups.
    fn check_common_host(&mut self, names: &[String], span: Span) {
        let groups: Vec<&Group> = names.iter().filter_map(|name| self.groups.get(name)).collect();
        let mut lists = groups.iter().filter(|group| group.patterns.iter().all(|it| is_name(it)));
        let Some(list) = lists.next().filter(|_| groups.len() > 1) else { return };
        let is_in_all = |host: &String| groups.iter().all(|group| group.globs.matches(host));
        if !list.patterns.iter().any(is_in_all) {
            let found = Diagnostic::warning(span, "no host is in all of these groups");
            self.sink.add(found.with_help(
                "to select the hosts of each, declare a group that lists all their hosts",
            ));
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
        if !self.refuses_bare_group(to, "to") {
            self.check_host_names(to, "to");
        }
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

    /// Turns the value of `host_groups` into a map with the patterns of each group.
    pub(super) fn patterns_by_group(&mut self, value: &Node) -> Node {
        let span = value.span;
        let names = self.group_names(value);
        let groups = names.iter().map(|name| entry(name, span, self.patterns(name, span)));
        node(span, Data::Map(groups.collect()))
    }
}
