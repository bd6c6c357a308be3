//! Warns about the selectors of a site that match no host, and finds the undos that they cause.

use std::collections::{BTreeMap, BTreeSet};

use super::parts::Parts;
use super::{Checked, parallel, undos};
use crate::deploy::source::shown_path;
use crate::known::Known;
use crate::select::Nearest;
use quorate_base::diag::Span;
use quorate_base::ident::{HostName, ResourceId, counted, shown};
use quorate_engine::undo::Coverage;
use quorate_exchange::deploys::SITE_FILE;
use quorate_kinds::risk::Risk;
use quorate_site::expand::mcl::Mode;
use quorate_site::expand::{Memo, Source};
use quorate_template::matching::{Hosts, ThisHost};

/// How many selectors get a warning of their own. A site may name many hosts that join later.
const WARNINGS_MAX: usize = 10;

/// All hosts with their labels. A host that is offline may be known only by its facts.
pub(super) fn all_hosts(known: &Known) -> Vec<ThisHost> {
    let names: BTreeSet<&HostName> = known.hosts.keys().chain(known.facts.keys()).collect();
    names.into_iter().map(|it| known.preview(it, |host| host.me.clone())).collect()
}

/// A selector that matches no host.
struct Unmatched<'s> {
    text: &'s str,
    span: Span,
    hint: Option<String>,
}

/// The names, patterns and tests of labels that match no host.
fn unmatched_terms<'s>(site: &'s Source, hosts: &[ThisHost]) -> Vec<Unmatched<'s>> {
    let nearest = Nearest::in_site(hosts, site.groups().map(|(name, _)| name).collect());
    let mut unmatched = Vec::new();
    for (text, selector, span) in site.host_terms() {
        if let Ok(selected) = Hosts::new(selector)
            && !hosts.iter().any(|it| selected.has(&it.host, &it.labels))
        {
            unmatched.push(Unmatched { text, span, hint: nearest.to_selector(selector) });
        }
    }
    unmatched
}

/// The whole values of `hosts` that match no host, even if the terms in `assumed` did.
fn unmatched_values<'s>(
    site: &'s Source,
    hosts: &[ThisHost],
    assumed: &[String],
) -> Vec<Unmatched<'s>> {
    let mut seen = BTreeSet::new();
    let values = site.unmatched_selectors(hosts, assumed).into_iter();
    let values = values.filter(|(text, _)| seen.insert(*text));
    values.map(|(text, span)| Unmatched { text, span, hint: None }).collect()
}

/// The warnings for one site, as lines for a terminal. Probable typos come first.
pub(super) fn warnings(site: &Source, hosts: &[ThisHost]) -> String {
    let mut all = unmatched_terms(site, hosts);
    let terms = Vec::from_iter(all.iter().map(|it| it.text.to_owned()));
    all.extend(unmatched_values(site, hosts, &terms));
    // Reading the site has already warned about these names.
    all.retain(|it| it.text != "all" && site.groups().all(|(group, _)| group != it.text));
    let (typos, others): (Vec<_>, Vec<_>) = all.iter().partition(|it| it.hint.is_some());

    let mut lines = String::new();
    for Unmatched { text, span, hint } in typos.into_iter().chain(others).take(WARNINGS_MAX) {
        lines += &format!(
            "warning: {}:{}: `{}` matches no host; {}\n",
            shown_path(site.sources().locate(*span).0),
            span.line,
            shown(text),
            hint.as_deref().unwrap_or("see `quorate host list`")
        );
    }
    if all.len() > WARNINGS_MAX {
        let more = counted(all.len() - WARNINGS_MAX, "more selector");
        lines += &format!("warning: no host matches {more}\n");
    }
    lines
}

/// The selectors of `site` that match no host, and that `earlier` lacks. The terms come first,
/// because they say more exactly what is wrong.
fn introduced(site: &Source, earlier: Option<&Source>, hosts: &[ThisHost]) -> Vec<String> {
    let mut old = BTreeSet::new();
    if let Some(earlier) = earlier {
        old.extend(earlier.host_terms().map(|(text, ..)| text));
        // Without any hosts, all values are unmatched.
        old.extend(unmatched_values(earlier, &[], &[]).iter().map(|it| it.text));
    }

    let mut all = unmatched_terms(site, hosts);
    all.extend(unmatched_values(site, hosts, &[]));
    all.iter().filter(|it| !old.contains(it.text)).map(|it| it.text.to_owned()).collect()
}

impl Checked {
    /// Demands consent for the undos that follow from a new selector that matches no host.
    /// `before` gives the current deploy of a host.
    pub(super) fn blame_selectors<'p>(
        &mut self,
        before: impl Fn(&HostName) -> Option<&'p Parts>,
        after: &Parts,
        known: &Known,
    ) {
        let mut all_undone = self.undone.clone();
        for (host, resources) in &self.lost_rules {
            all_undone.entry(host.clone()).or_default().extend(resources.keys().cloned());
        }
        if all_undone.is_empty() {
            return;
        }
        let hosts = all_hosts(known);
        let mut by_files = BTreeMap::new();
        let mut suspects = Vec::new();
        for (host, undone) in &all_undone {
            let Some(before) = before(host) else { continue };
            let old = before.directory.graph_file(host);
            let new = after.directory.graph_file(host);
            let terms =
                by_files.entry((before.directory.sha256(), old, new)).or_insert_with(|| {
                    let earlier = old.and_then(|name| before.sites.get(name));
                    let site = new.and_then(|name| after.sites.get(name));
                    site.map(|site| introduced(site, earlier, &hosts)).unwrap_or_default()
                });
            let lost_rules = self.lost_rules.get(host);
            suspects.push(Suspect { host, undone, lost_rules, before, terms: terms.clone() });
        }

        let causes = parallel::map(&suspects, |(): &mut (), it| it.causes(after, known));
        let hosts = Vec::from_iter(suspects.iter().map(|suspect| suspect.host.clone()));
        for (host, causes) in hosts.iter().zip(causes) {
            for (id, name) in causes {
                self.add_harm(host, Risk::UndoesByName, id.to_string(), false);
                self.harms.unmatched_names.insert(id.to_string(), name);
            }
        }
    }
}

/// A host whose undos may follow from one of `terms`.
struct Suspect<'a> {
    host: &'a HostName,
    undone: &'a [ResourceId],
    /// The collected ones among them, each with its rule.
    lost_rules: Option<&'a BTreeMap<ResourceId, String>>,
    before: &'a Parts,
    terms: Vec<String>,
}

impl Suspect<'_> {
    /// For each undone resource: a name that would keep the resource if it matched.
    fn causes(&self, after: &Parts, known: &Known) -> BTreeMap<ResourceId, String> {
        let mut causes = BTreeMap::new();
        let mut blame = |resources: Vec<&ResourceId>, name: &str| {
            for id in resources {
                causes.entry(id.clone()).or_insert_with(|| name.to_owned());
            }
        };

        if let Some(first) = self.terms.first() {
            // A site may name many hosts that join later. One expansion usually clears them all.
            let with_all = self.kept_with(&self.terms, after, known);
            if self.terms.len() > 1 && with_all.as_ref().is_none_or(|kept| !kept.is_empty()) {
                for term in &self.terms {
                    let kept = self.kept_with(std::slice::from_ref(term), after, known);
                    blame(kept.unwrap_or_default(), term);
                }
            }
            // Two typos can hide a resource together.
            blame(with_all.unwrap_or_default(), first);
        }
        if let Some(file) = self.misnamed_file(after) {
            blame(self.undone.iter().collect(), file);
        }
        causes
    }

    /// The undone resources that would stay if `terms` matched. `None` if that causes errors.
    fn kept_with(
        &self,
        terms: &[String],
        after: &Parts,
        known: &Known,
    ) -> Option<Vec<&ResourceId>> {
        let site = after.site_of(self.host)?;
        let mut memo = Memo::default();
        memo.mcl.mode = Mode::Plan;
        memo.assumed_terms = terms.to_vec();
        let program = known.preview(self.host, |host| site.for_host(host, &mut memo)).program?;

        let old = self.before.of_host(self.host)?.program.as_ref()?;
        let left = Coverage::of_program(&program).left_of(old);
        let mut left: BTreeSet<&ResourceId> = left.iter().map(|spec| &spec.id).collect();
        for gather in old.full_rules().filter_map(|rule| rule.gather.as_ref()) {
            if !undos::still_manages(&program, gather) {
                left.insert(&gather.id);
            }
        }
        for (id, name) in self.lost_rules.into_iter().flatten() {
            if program.full_rules().all(|rule| *rule.id != **name) {
                left.insert(id);
            }
        }
        Some(self.undone.iter().filter(|id| !left.contains(id)).collect())
    }

    /// A new graph file that no host uses, if the host has lost its own.
    fn misnamed_file<'p>(&self, after: &'p Parts) -> Option<&'p str> {
        let has_own =
            |it: &Parts| it.directory.graph_file(self.host).is_some_and(|name| name != SITE_FILE);
        if !has_own(self.before) || has_own(after) {
            return None;
        }
        after.directory.paths().find(|path| {
            !after.files.contains_key(*path)
                && self.before.directory.read(path).is_none()
                && after.directory.site(path).is_some()
        })
    }
}
