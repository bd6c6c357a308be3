//! Tells the exporting hosts who else is in the list of each rule, so that its last healthy entry
//! is not taken out for a restart.
//!
//! A dead host has no export, but belongs to its list until a person takes it away. So each rule
//! remembers a few of its members. It is enough to know that there is another.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::hold::Holds;
use super::judgements::{Judged, Verdict};
use super::kept::is_never_dropped;
use super::{CompiledRule, Context, Rule};
use crate::exports::Address;

/// How many hosts a rule remembers.
const MEMBERS_MAX: usize = 4;
/// A list with more entries does not lose them all before their hosts are known to be offline.
const ENTRIES_MAX: usize = 8;
/// How many lists a host reports. Every waiting deploy reads all reports.
const LISTS_MAX: usize = 64;

/// The exports that one rule selects, each as its [`Address::path`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CollectedList {
    pub rule: String,
    /// The published exports, or only the first one of a long list.
    pub entries: Vec<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_long: bool,
    /// Some of the members whose exports are missing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub absent: Vec<String>,
}

/// Updates the members of each rule, and returns the lists to which several hosts belong.
pub(super) fn update_members(
    context: &Context<'_>,
    judged: &[Judged],
    holds: &mut Holds,
) -> Vec<CollectedList> {
    let mut lists = Vec::new();
    if !context.known.was_complete || context.rules.policy.is_err() {
        return lists;
    }

    let mut selections: BTreeMap<usize, Vec<(&Address, &Verdict)>> = BTreeMap::new();
    for (export, verdicts) in judged {
        for verdict in verdicts.iter() {
            let Some(at) = verdict.rule() else { continue };
            selections.entry(at).or_default().push((&export.address, verdict));
        }
    }

    for (at, rule) in context.rules.all.iter().enumerate() {
        let Rule::Full(compiled) = rule else { continue };
        let selected = selections.remove(&at).unwrap_or_default();
        let found = Vec::from_iter(selected.iter().map(|(address, _)| *address));
        let members = holds.members(&compiled.declared);
        members.retain(|member| {
            found.binary_search(&member).is_ok() || context.may_return_to(compiled, member)
        });
        add_members(members, &found);

        let never_drops =
            selected.first().is_some_and(|(_, verdict)| is_never_dropped(context, rule, verdict));
        if members.len() > 1 && !never_drops && lists.len() < LISTS_MAX {
            lists.push(describe(&compiled.declared.id, &found, members));
        }
    }
    lists
}

/// Each member stands for another host.
fn add_members(members: &mut BTreeSet<Address>, found: &[&Address]) {
    for &address in found {
        if members.len() >= MEMBERS_MAX {
            return;
        }
        if members.iter().all(|member| member.from != address.from) {
            members.insert(address.clone());
        }
    }
}

fn describe(rule: &str, found: &[&Address], members: &BTreeSet<Address>) -> CollectedList {
    let rule = rule.to_owned();
    if found.len() > ENTRIES_MAX {
        return CollectedList {
            rule,
            entries: vec![found[0].path()],
            is_long: true,
            absent: vec![],
        };
    }
    let absent = members.iter().filter(|member| !found.contains(member));
    CollectedList {
        rule,
        entries: found.iter().map(|address| address.path()).collect(),
        is_long: false,
        absent: absent.map(Address::path).collect(),
    }
}

impl Context<'_> {
    /// Whether an export that a rule no longer finds is merely missing.
    fn may_return_to(&self, rule: &CompiledRule, export: &Address) -> bool {
        let is_withdrawn = export.paths().iter().any(|path| self.withdrawn.contains(path));
        self.export_at(export).is_none()
            && !is_withdrawn
            && !self.settings.is_decommissioned(&export.from)
            && rule.declared.channels.contains(&export.channel)
            && rule.declared.kinds.contains(&export.kind)
            && super::deselection::may_select_missing(rule, export, self.settings, self.me)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::super::{Collector, Input, SavedGuards};
    use crate::exports::{Address, Content, Export};
    use quorate_base::ident::HostName;
    use quorate_base::spec::{Fields, HostSelector};
    use quorate_template::matching::ThisHost;

    const RULE: &str = "graph: g
collect:
- {rule: production, kind: value, gather: {kind: file, name: l, path: /srv/l, content: x}}";

    #[test]
    fn stored_member_stays_in_its_list_until_it_is_withdrawn() {
        let stored = include_bytes!("../../../../../tests/compat/guards-1-members.json");
        let mut collector = Collector::default();
        collector.resume_guards(SavedGuards::decode(stored, Duration::ZERO).unwrap());

        let program = Arc::new(quorate_site::yaml::parse(RULE).0.unwrap());
        let me = ThisHost::new(HostName::parse("lb").unwrap());
        let site = Arc::default();
        let exports = [Arc::new(Export {
            address: Address::from_path("p1/default/value/backend").unwrap(),
            content: Content::Fields(Fields::new()),
            revision: 1,
            labels: Default::default(),
            to: HostSelector::everybody(),
        })];
        collector.step(Duration::ZERO, Input::new(&program, &me, &site, &exports));
        assert_eq!(collector.lists[0].absent, ["p2/default/value/backend"]);

        collector.withdrawn = Arc::new(["p2/default/value/backend".to_owned()].into());
        collector.step(Duration::ZERO, Input::new(&program, &me, &site, &exports));
        assert_eq!(collector.lists, []);
    }
}
