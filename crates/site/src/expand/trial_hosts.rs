//! Chooses a few hosts on which a site can be tried.

use std::collections::BTreeMap;

use super::Source;
use super::hosts::groups_of;
use super::samples::sample;
use quorate_base::ident::HostName;
use quorate_base::spec::HostSelector;
use quorate_template::matching::{ThisHost, is_among};

/// A site with at most this many hosts gets all of them.
const SMALL_SITE_MAX: usize = 8;
/// In a larger site, more hosts with the same groups and selectors would show nothing new.
const ALIKE_MAX: usize = 3;

impl Source {
    /// The hosts that the site names, two for each pattern that matches none of those, and one for
    /// each test of labels. Empty if the site treats all hosts alike.
    pub fn trial_hosts(&self) -> Vec<ThisHost> {
        let names = self.host_terms().flat_map(|(term, ..)| HostName::parse(term));
        let mut hosts: Vec<ThisHost> = names.map(ThisHost::new).collect();

        for (term, selector, _) in self.host_terms() {
            let is_pattern = matches!(selector, HostSelector::Names(_)) && term != "*";
            if is_pattern && !selects_any(selector, &hosts) {
                hosts.extend(["1", "2"].into_iter().filter_map(|digit| sample(selector, 0, digit)));
            }
        }
        for (_, selector, _) in self.host_terms() {
            if matches!(selector, HostSelector::Labels(_)) && !selects_any(selector, &hosts) {
                hosts.extend(labelled_host(selector, &hosts));
            }
        }
        if hosts.len() <= SMALL_SITE_MAX {
            return hosts;
        }

        let mut counts = BTreeMap::new();
        hosts.retain(|me| {
            let groups = groups_of(&self.groups, me, &[]);
            let matches =
                Vec::from_iter(self.all_selectors().map(|it| it.selects(me, &groups, &[])));
            let count = counts.entry((groups, matches)).or_insert(0);
            *count += 1;
            *count <= ALIKE_MAX
        });
        hosts
    }
}

fn selects_any(selector: &HostSelector, hosts: &[ThisHost]) -> bool {
    hosts.iter().any(|me| is_among(selector, &me.host, &me.labels))
}

/// A host that is named after its labels, such as `db1` for `role: db`.
fn labelled_host(selector: &HostSelector, others: &[ThisHost]) -> Option<ThisHost> {
    let mut me = sample(selector, 0, "1")?;
    let mut stem = Vec::from_iter(me.labels.values().map(String::as_str)).join("-");
    if !stem.starts_with(char::is_alphabetic) || HostName::parse(&stem).is_err() {
        stem = "h".to_owned();
    }

    let mut names = (1..).map_while(|number| HostName::parse(&format!("{stem}{number}")).ok());
    me.host = names.find(|name| others.iter().all(|other| other.host != *name))?;
    Some(me)
}
