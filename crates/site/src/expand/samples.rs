//! Invents hosts that match the groups and selectors of a site, for checks without a cluster.

use std::collections::BTreeMap;

use super::Source;
use super::declaration::{Body, Declaration, What, field_of};
use quorate_base::ident::HostName;
use quorate_base::spec::HostSelector;
use quorate_base::spec::rule::{LabelTest, Matcher};
use quorate_template::matching::{ThisHost, is_among};

/// The hosts of [`Source::sample_hosts`].
pub struct SampleHosts {
    pub hosts: Vec<ThisHost>,
    /// Whether they show all exports and their order. A condition can give a real host others.
    pub are_representative: bool,
}

impl Source {
    /// Whether the site declares a collect rule.
    #[doc(hidden)]
    pub fn has_rule(&self) -> bool {
        self.declarations().any(|declaration| matches!(declaration.what, What::Rule(_)))
    }

    /// Whether a collect rule has the key `expect.block`.
    #[doc(hidden)]
    pub fn has_blocking_rule(&self) -> bool {
        self.declarations().any(|declaration| match (&declaration.what, &declaration.body) {
            (What::Rule(_), Body::Open(open)) => {
                open.field("expect").is_some_and(|expect| field_of(expect, "block").is_some())
            }
            _ => false,
        })
    }

    /// A host for each name in `groups` and `hosts`, and two for each pattern and test of labels.
    #[doc(hidden)]
    pub fn sample_hosts(&self) -> SampleHosts {
        let mut are_representative = !self.declarations().any(varies);
        let mut hosts = BTreeMap::new();
        let everybody = HostSelector::Names(vec!["any-host*".to_owned()]);
        let selectors = self.host_terms().map(|(_, selector, _)| selector);
        for (at, selector) in selectors.chain([&everybody]).enumerate() {
            for digit in ["1", "2"] {
                match sample(selector, at, digit) {
                    Some(me) => drop(hosts.insert(me.host.clone(), me)),
                    None => are_representative = false,
                }
            }
        }
        SampleHosts { hosts: hosts.into_values().collect(), are_representative }
    }

    fn declarations(&self) -> impl Iterator<Item = &Declaration> {
        self.roles.iter().flat_map(|role| &role.declarations)
    }
}

/// Whether the values of a host can change what a declaration adds to the exports and their order.
fn varies(declaration: &Declaration) -> bool {
    let open = match &declaration.body {
        Body::Fixed(_) => return false,
        Body::Mcl(_) => return true,
        Body::Open(open) => open,
    };
    let links = open.links.iter().map(|(_, form)| form);
    let keys = ["expect", "hidden"].into_iter().filter_map(|key| open.field(key));
    let mut forms = open.for_each.iter().chain(links).chain(keys);
    open.test.is_some() || forms.any(|form| form.constant().is_none())
}

/// `digit` replaces each wildcard. Returns `None` if that is not enough to match the selector.
pub(super) fn sample(selector: &HostSelector, at: usize, digit: &str) -> Option<ThisHost> {
    let filled = |pattern: &str| pattern.replace(['*', '?'], digit);
    let name = match selector {
        HostSelector::Names(patterns) => filled(patterns.first()?),
        HostSelector::Labels(_) => format!("labelled-host{at}-{digit}"),
    };
    let mut me = ThisHost::new(HostName::parse(&name).ok()?);

    if let HostSelector::Labels(tests) = selector {
        for (key, test) in tests {
            let value = match test {
                LabelTest::Exists(false) => continue,
                LabelTest::Matches(Matcher::Is(text) | Matcher::Glob(text)) => filled(text),
                _ => digit.to_owned(),
            };
            me.labels.insert(key.clone(), value);
        }
    }
    is_among(selector, &me.host, &me.labels).then_some(me)
}
