//! Decides which exports a host needs, based on its collect rules. The host watches only the
//! exports that these rules could select. The fields of a large export are stored separately from
//! the rest of the export. The host fetches these fields only if a rule may need them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::BodyFilter;
use crate::exports::{DEFAULT_CHANNEL, Export, ExportTopic};
use quorate_base::spec::Fields;
use quorate_base::spec::rule::Own;
use quorate_template::matching::{Filter, Subject, ThisHost, is_among};
use quorate_template::{CollectRule, FullRule};

/// The collect rules of a host. They determine which exports the host needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interest {
    rules: Arc<[CollectRule]>,
    me: ThisHost,
}

impl Interest {
    /// Creates the `Interest` of the host `me`. Rules that apply only to other hosts are left out.
    pub fn of(rules: &[CollectRule], me: ThisHost) -> Self {
        let here = |rule: &&CollectRule| match rule {
            CollectRule::Mgmt { .. } => true,
            CollectRule::Full(rule) => {
                let among = |hosts| is_among(hosts, &me.host, &me.labels);
                rule.hosts.as_ref().is_none_or(among)
            }
        };
        Interest { rules: rules.iter().filter(here).cloned().collect(), me }
    }

    /// The host that has the rules.
    pub fn host(&self) -> &ThisHost {
        &self.me
    }

    /// The rules that apply on the host.
    pub fn rules(&self) -> &[CollectRule] {
        &self.rules
    }

    /// The longest time for which the `wait` of a rule can delay a change.
    pub fn longest_wait(&self) -> Option<Duration> {
        let waits = self.rules.iter().filter_map(|rule| match rule {
            CollectRule::Full(rule) => rule.wait,
            CollectRule::Mgmt { .. } => None,
        });
        waits.map(|wait| wait.max).max()
    }

    /// The topics (pairs of channel and kind) that the host must watch for its collect rules.
    pub fn slots(&self) -> BTreeSet<ExportTopic> {
        let mut slots = BTreeSet::new();
        for rule in &*self.rules {
            match rule {
                CollectRule::Mgmt { kind, .. } => {
                    slots.insert(ExportTopic::new(DEFAULT_CHANNEL, kind));
                }
                CollectRule::Full(rule) => slots.extend(rule.channels.iter().flat_map(|channel| {
                    rule.kinds.iter().map(move |kind| ExportTopic::new(channel, kind))
                })),
            }
        }
        slots
    }

    /// Returns a function that decides whether an export's fields are worth fetching. A collect
    /// rule cannot be evaluated completely without the fields. So the function returns true if any
    /// rule might select the export.
    pub fn wanting(&self) -> BodyFilter {
        let full = |rule: &CollectRule| match rule {
            CollectRule::Mgmt { .. } => None,
            CollectRule::Full(rule) => Some((
                Arc::clone(rule),
                Filter::of_rule(&rule.filter, rule.bindings.as_ref()).ok()?,
            )),
        };
        let full: Vec<(Arc<FullRule>, Filter)> = self.rules.iter().filter_map(full).collect();
        let legacy = self.rules.iter().filter_map(|rule| match rule {
            CollectRule::Mgmt { kind, .. } => Some(kind.clone()),
            CollectRule::Full(_) => None,
        });
        let legacy: BTreeSet<String> = legacy.collect();
        let me = self.me.clone();
        BodyFilter::new(move |export| {
            let address = &export.address;
            is_among(&export.to, &me.host, &me.labels)
                && ((address.channel == DEFAULT_CHANNEL && legacy.contains(&address.kind))
                    || full.iter().any(|(rule, filter)| may_take(rule, filter, export, &me)))
        })
    }
}

fn may_take(rule: &FullRule, filter: &Filter, export: &Export, me: &ThisHost) -> bool {
    let address = &export.address;
    let own = address.from == me.host;
    let one = |all: &[String], it: &str| all.iter().any(|one| one == it);
    let wrong_side = matches!((rule.own, own), (Own::Exclude, true) | (Own::Only, false));
    if wrong_side || !one(&rule.channels, &address.channel) || !one(&rule.kinds, &address.kind) {
        return false;
    }
    let (none, no_labels) = (Fields::new(), Default::default());
    let subject = Subject {
        name: &address.name,
        kind: &address.kind,
        host: &address.from,
        channel: &address.channel,
        labels: &export.labels,
        host_labels: &no_labels,
        fields: export.content.open().unwrap_or(&none),
    };
    filter.may_hold(&subject, me)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exports::{Address, Content};
    use quorate_base::ident::HostName;
    use quorate_base::spec::HostSelector;
    use quorate_site::yaml;

    fn host(name: &str) -> HostName {
        HostName::parse(name).unwrap()
    }

    fn interest(text: &str) -> Interest {
        let (program, found) = yaml::parse(&format!("graph: g\nresources: {{}}\n{text}"));
        let program = program.unwrap_or_else(|| panic!("{found:?}"));
        Interest::of(&program.collect, ThisHost::new(host("lb1")))
    }

    fn export(name: &str, to: HostSelector) -> Export {
        let address = Address {
            channel: "default".into(),
            kind: "file".into(),
            from: host("web1"),
            name: name.into(),
        };
        let content = Content::Unknown("its content is not loaded".into());
        Export { address, content, revision: 1, labels: Default::default(), to }
    }

    #[test]
    fn host_follows_only_channels_and_kinds_of_its_rules() {
        let slots = |text: &str| {
            let slots = interest(text).slots();
            slots.iter().map(ExportTopic::to_string).collect::<Vec<_>>()
        };
        assert_eq!(slots("collect: []"), [""; 0]);
        assert_eq!(slots("collect: [{kind: file}, {kind: file, pattern: /a/}]"), ["default/file"]);
        let rule = "{rule: r, kind: [kv, file], channel: [a, b], within: /}";
        let wanted = ["a/file", "a/kv", "b/file", "b/kv"];
        assert_eq!(slots(&format!("collect: [{rule}]")), wanted);
        let elsewhere = "{rule: r, hosts: [\"web*\"], kind: file, within: /}";
        assert_eq!(slots(&format!("collect: [{elsewhere}]")), [""; 0]);
    }

    #[test]
    fn large_field_is_fetched_if_the_rest_matches() {
        let everybody = HostSelector::everybody;
        let wants = |filter: &str, name: &str, to| {
            let rule = format!("collect: [{{rule: r, kind: file, within: /, where: {filter}}}]");
            interest(&rule).wanting().wants(&export(name, to))
        };
        for (filter, wanted) in [
            ("{name: a}", true),
            ("{name: b}", false),
            ("{fields: {content: x}}", true),
            ("{name: b, fields: {content: x}}", false),
            ("{not: {fields: {content: x}}}", true),
            ("{any: [{name: b}, {if: \"fields.content == 'x'\"}]}", true),
            ("{not: {any: [{name: a}, {fields: {content: x}}]}}", false),
            ("{labels: {role: web}}", false),
        ] {
            assert_eq!(wants(filter, "a", everybody()), wanted, "{filter}");
        }
        assert!(!wants("{name: a}", "a", HostSelector::Names(vec!["lb2".into()])));
    }
}
