//! Imagines the hosts that a site describes.

use std::collections::BTreeSet;

use crate::expand::Source;
use crate::expand::hosts::{Selector, group_term};
use crate::expand::samples::sample;
use quorate_base::ident::HostName;
use quorate_base::spec::HostSelector;
use quorate_template::matching::ThisHost;

/// How many pairs of groups and labels are tried. Their number grows quadratically.
const PAIRS_MAX: usize = 500;

/// Why a host is imagined.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Origin {
    /// It gets only what all hosts get.
    Any,
    /// The site has its name.
    Named,
    /// It stands for one pattern, group or selector. The text completes "a host".
    Selected(String),
    /// It is in several groups, which may be true of no real host.
    Combined(String),
}

#[derive(Clone)]
pub(super) struct ImaginedHost {
    pub(super) origin: Origin,
    pub(super) me: ThisHost,
    /// The terms that count as matches, whatever `me` says.
    pub(super) assumed: Vec<String>,
    /// The names that such a host can have.
    pattern: String,
}

impl ImaginedHost {
    fn new(origin: Origin, assumed: Vec<String>) -> Self {
        let me = ThisHost::new(HostName::parse("any-host").expect("the name is valid"));
        ImaginedHost { origin, me, assumed, pattern: "*".to_owned() }
    }

    fn of_pattern(pattern: &str, selector: &HostSelector) -> Self {
        let origin = match HostName::parse(pattern) {
            Ok(_) => Origin::Named,
            Err(_) => Origin::Selected(format!("that matches `{pattern}`")),
        };
        let any = ImaginedHost::new(origin, vec![pattern.to_owned()]);
        let me = sample(selector, 0, "any").unwrap_or(any.me);
        ImaginedHost { me, pattern: pattern.to_owned(), ..any }
    }

    fn of_group(group: &str) -> Self {
        ImaginedHost::new(
            Origin::Selected(format!("in the group {group}")),
            vec![group_term(group)],
        )
    }

    fn of_selector(selector: &Selector, source: &Source) -> Self {
        let text = format!("with `{}`", selector.shown);
        let origin =
            if selector.groups.len() > 1 { Origin::Combined(text) } else { Origin::Selected(text) };
        let groups = selector.groups.iter().map(|group| group_term(group));
        let mut host = ImaginedHost::new(origin, groups.chain(selector.terms.clone()).collect());
        if let Some(labelled) = labels_of(selector, source).and_then(|it| sample(it, 0, "1")) {
            host.me.labels = labelled.labels;
        }
        host
    }

    /// A host that is both. `None` if both need the same label, which has only one value.
    fn combined_with(&self, other: &Self, source: &Source) -> Option<Self> {
        let (Origin::Selected(first), Origin::Selected(second)) = (&self.origin, &other.origin)
        else {
            return None;
        };
        if !self.tested_labels(source).is_disjoint(&other.tested_labels(source)) {
            return None;
        }
        let mut both = ImaginedHost {
            origin: Origin::Combined(format!("{first} and {second}")),
            ..self.clone()
        };
        both.assumed.extend(other.assumed.clone());
        both.me.labels.extend(other.me.labels.clone());
        Some(both)
    }

    fn tested_labels<'s>(&self, source: &'s Source) -> BTreeSet<&'s String> {
        let mut keys = BTreeSet::new();
        for term in &self.assumed {
            if let Some((HostSelector::Labels(tests), _)) = source.host_terms.get(term) {
                keys.extend(tests.keys());
            }
        }
        keys
    }

    /// Whether a selector may treat a real host otherwise than this one, which is in `groups`.
    pub(super) fn leaves_open(
        &self,
        selector: &Selector,
        groups: &[&str],
        source: &Source,
    ) -> bool {
        let has_labels = labels_of(selector, source).is_some();
        if selector.selects(&self.me, groups, &self.assumed) {
            let Some(HostSelector::Labels(tests)) = labels_of(selector, source) else {
                return false;
            };
            let known = self.tested_labels(source);
            return !tests.keys().all(|key| known.contains(key));
        }

        let may_match = |patterns: &[String]| patterns.iter().any(|it| overlap(it, &self.pattern));
        let may_be_in =
            |name: &String| source.groups.get(name).is_some_and(|it| may_match(&it.patterns));
        if self.origin == Origin::Named {
            return has_labels
                && selector.groups.iter().all(|name| groups.contains(&name.as_str()));
        }
        selector.groups.iter().all(may_be_in)
            && (has_labels || selector.terms.is_empty() || may_match(&selector.terms))
    }
}

fn labels_of<'s>(selector: &Selector, source: &'s Source) -> Option<&'s HostSelector> {
    let (found, _) = source.host_terms.get(selector.terms.first()?)?;
    matches!(found, HostSelector::Labels(_)).then_some(found)
}

/// Whether one name may match both patterns. Only their literal starts and ends are compared.
fn overlap(first: &str, second: &str) -> bool {
    const SPECIAL: [char; 6] = ['*', '?', '[', ']', '{', '}'];
    let [start, other_start] = [first, second].map(|it| it.split(SPECIAL).next().unwrap_or(it));
    let [end, other_end] = [first, second].map(|it| it.rsplit(SPECIAL).next().unwrap_or(it));
    (start.starts_with(other_start) || other_start.starts_with(start))
        && (end.ends_with(other_end) || other_end.ends_with(end))
}

/// All hosts, with the most general first and the combinations last.
pub(super) fn all(source: &Source) -> Vec<ImaginedHost> {
    let mut hosts = vec![ImaginedHost::new(Origin::Any, Vec::new())];
    for (term, selector, _) in source.host_terms() {
        if matches!(selector, HostSelector::Names(_)) {
            hosts.push(ImaginedHost::of_pattern(term, selector));
        }
    }

    let mut combinable = Vec::new();
    for (name, group) in &source.groups {
        combinable.push(ImaginedHost::of_group(name));
        if group.patterns.is_empty() {
            hosts.push(ImaginedHost::of_group(name));
        }
    }
    let mut seen = BTreeSet::new();
    for selector in source.all_selectors().filter(|it| seen.insert(&it.shown)) {
        if selector.groups.len() > 1 || labels_of(selector, source).is_some() {
            let host = ImaginedHost::of_selector(selector, source);
            hosts.push(host.clone());
            combinable.push(host);
        }
    }
    hosts.sort_by_key(|host| matches!(host.origin, Origin::Combined(_)));

    let pairs = combinable.iter().enumerate().flat_map(|(at, second)| {
        combinable[..at].iter().filter_map(move |first| first.combined_with(second, source))
    });
    hosts.extend(pairs.take(PAIRS_MAX));
    hosts
}
