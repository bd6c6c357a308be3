//! Warns about each collect rule that selects none of its site's exports, and names the nearest
//! export with the condition that excludes it.
//!
//! The export may also come from another site, or from a host that joins later. So whatever is
//! unknown about an export counts as a match, and a rule that evidently looks elsewhere is left
//! alone.

mod offer;
mod selection;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::offer::{Offer, SurveyedHost};
use self::selection::{Exclusion, RuleSelection};
use crate::findings::Findings;
use quorate_base::diag::{Diagnostic, Sources, Span};
use quorate_base::facts::Facts;
use quorate_base::ident::{HostName, shown};
use quorate_base::spec::HostSelector;
use quorate_engine::graph::Program;
use quorate_exchange::exports::{Export, OperatorSettings};
use quorate_kinds::names::PUPPET;
use quorate_site::expand::{Host, Memo, Source};
use quorate_template::FullRule;
use quorate_template::matching::{ThisHost, is_among};

/// The rules for which no export has been found yet. Add all rules first, and then the exports.
#[derive(Default)]
pub(crate) struct IdleRules {
    /// By their file, place and name. A rule that works on one host is dropped for all.
    rules: BTreeMap<(String, Span, Arc<str>), IdleRule>,
    /// The hosts whose exports were added. One of their other resources may lack its `export`.
    hosts: Vec<SurveyedHost>,
}

struct IdleRule {
    sources: Arc<Sources>,
    /// The hosts that have the rule.
    collectors: Vec<SurveyedHost>,
    /// Its templates can give each host another version.
    versions: Vec<RuleSelection>,
    nearest: Option<NearMiss>,
}

/// A resource that a rule does not select.
struct NearMiss {
    /// The resource, as the message names it.
    subject: String,
    /// Its place, if that is in the rule's site.
    span: Option<Span>,
    is_exported: bool,
    exclusions: Vec<Exclusion>,
}

/// Whether the rules and exports of a site can be known without running it.
pub(crate) fn is_predictable(source: &Source) -> bool {
    !source.uses_mcl() && !source.uses_puppet()
}

/// Checks a site that all hosts run. Without `hosts`, it is checked for invented ones.
pub fn of_site(source: &Source, hosts: &[Host<'_>], facts: &Facts, found: &mut Findings) {
    if !is_predictable(source) {
        return;
    }
    let present = Vec::from_iter(hosts.iter().map(|host| host.me.clone()));
    let mut surveyed = Vec::new();
    let memo = &mut Memo::default();
    for host in hosts {
        let program = source.for_host(Host { private: None, ..*host }, memo).program;
        surveyed.extend(program.map(|it| SurveyedHost::real(host.me, it, source.sources())));
    }
    surveyed.extend(future_hosts(source, &present, facts));

    let mut idle = IdleRules::default();
    for host in &surveyed {
        idle.note_rules(host);
    }
    for host in surveyed {
        idle.note_exports(host);
    }
    idle.add_unseen_exports(source);
    idle.report(found);
}

/// Invents the hosts that a site describes, unless one of the `present` hosts fits the description.
fn future_hosts(source: &Source, present: &[ThisHost], facts: &Facts) -> Vec<SurveyedHost> {
    let selects = |selector: &HostSelector, me: &ThisHost| is_among(selector, &me.host, &me.labels);
    let mut vacant = Vec::from_iter(source.host_terms().map(|(_, selector, _)| selector));
    vacant.retain(|selector| !present.iter().any(|me| selects(selector, me)));

    let outlines = Arc::new(source.export_outlines());
    let memo = &mut Memo::default();
    let mut all = Vec::new();
    for me in source.sample_hosts().hosts {
        if !present.is_empty() && !vacant.iter().any(|selector| selects(selector, &me)) {
            continue;
        }
        if let Some(program) = source.for_host(Host { me: &me, facts, private: None }, memo).program
        {
            all.push(SurveyedHost::invented(me, program, source, &outlines));
        }
    }
    all
}

impl IdleRules {
    /// Whether each rule has found an export, so that the caller can save further work.
    pub(crate) fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    pub(crate) fn add_rules(&mut self, me: &ThisHost, program: &Arc<Program>, of: &Arc<Sources>) {
        self.note_rules(&SurveyedHost::real(me, program.clone(), of));
    }

    pub(crate) fn add_exports(&mut self, me: &ThisHost, program: &Arc<Program>, of: &Arc<Sources>) {
        self.note_exports(SurveyedHost::real(me, program.clone(), of));
    }

    /// Adds an export that is in the store, and stays there.
    pub(crate) fn add_published(&mut self, export: &Export, site: &OperatorSettings) {
        let offer = Offer::published(export, site);
        self.rules.retain(|_, rule| !rule.exclusions(&offer).is_empty());
    }

    /// Leaves those rules alone that name a host which runs its own graph file.
    pub(crate) fn add_foreign_host(&mut self, host: &HostName) {
        self.rules.retain(|_, rule| !rule.versions.iter().any(|version| version.names_host(host)));
    }

    /// Adds what a site will export on the hosts that are not among the `present` ones yet. Call
    /// this after [`Self::add_exports`].
    pub(crate) fn add_future_exports(
        &mut self,
        source: &Source,
        present: &[ThisHost],
        facts: &Facts,
    ) {
        if self.is_empty() {
            return;
        }
        for host in future_hosts(source, present, facts) {
            self.note_exports(host);
        }
        self.add_unseen_exports(source);
    }

    /// Adds the declarations that no host has got so far, for example because of their `if`.
    fn add_unseen_exports(&mut self, source: &Source) {
        let own = self.hosts.iter().filter(|host| Arc::ptr_eq(&host.sources, source.sources()));
        let resources = own.flat_map(|host| &host.program.resources);
        let exported = resources.filter(|spec| spec.export.is_some());
        let seen = BTreeSet::from_iter(exported.map(|spec| spec.span));

        for outline in source.export_outlines() {
            if !seen.contains(&outline.span) {
                self.compare(&Offer::outlined(&outline), source.sources());
            }
        }
    }

    fn note_rules(&mut self, host: &SurveyedHost) {
        // A rule with lists selects its exports through those.
        for rule in host.program.full_rules().filter(|rule| rule.lists.is_empty()) {
            let is_here = |hosts| is_among(hosts, &host.me.host, &host.me.labels);
            // Only Puppet knows what its code exports.
            if !rule.hosts.as_ref().is_none_or(is_here) || rule.kinds.iter().any(|it| it == PUPPET)
            {
                continue;
            }

            let file = host.sources.locate(rule.span).0.to_owned();
            let idle = self.rules.entry((file, rule.span, rule.id.clone())).or_insert_with(|| {
                let sources = host.sources.clone();
                IdleRule { sources, collectors: Vec::new(), versions: Vec::new(), nearest: None }
            });
            idle.collectors.push(host.clone());
            if idle.versions.last().is_none_or(|last| last.rule != *rule) {
                idle.versions.push(RuleSelection::of(rule));
            }
        }
    }

    fn note_exports(&mut self, host: SurveyedHost) {
        if self.is_empty() {
            return;
        }
        for offer in host.exports() {
            self.compare(&offer, &host.sources);
        }
        self.hosts.push(host);
    }

    /// Drops the rules that may select this export. For the others, it may be the nearest.
    fn compare(&mut self, offer: &Offer, sources: &Arc<Sources>) {
        self.rules.retain(|_, rule| {
            let exclusions = rule.exclusions(offer);
            if exclusions.is_empty() {
                return false;
            }
            // An export of another kind is near only if all else fits.
            if exclusions.len() == 1 || !exclusions.iter().any(Exclusion::is_about_kind) {
                rule.consider(offer, sources, exclusions);
            }
            true
        });
    }

    /// Adds a warning for each rule that is left.
    pub(crate) fn report(self, found: &mut Findings) {
        for mut rule in self.rules.into_values() {
            rule.find_missing_export(&self.hosts);
            if let Some(nearest) = rule.nearest.as_ref().filter(|it| !it.suggests_another_site()) {
                found.add(None, &rule.sources, [&nearest.warning(&rule.versions[0].rule)]);
            }
        }
    }
}

impl IdleRule {
    /// Why even the best version of the rule does not select an export.
    fn exclusions(&self, offer: &Offer) -> Vec<Exclusion> {
        let all = self.versions.iter().map(|version| version.exclusions(offer, &self.collectors));
        all.min_by_key(|exclusions| distance(exclusions)).unwrap_or_default()
    }

    fn consider(&mut self, offer: &Offer, sources: &Arc<Sources>, exclusions: Vec<Exclusion>) {
        if self.nearest.as_ref().is_some_and(|it| distance(&it.exclusions) <= distance(&exclusions))
        {
            return;
        }
        let span = offer.span.filter(|_| Arc::ptr_eq(sources, &self.sources));
        let names_host = span.is_none() || exclusions.iter().any(Exclusion::is_about_host);
        self.nearest = Some(NearMiss {
            subject: shown(&offer.subject(names_host)),
            span,
            is_exported: offer.is_exported,
            exclusions,
        });
    }

    /// Looks for a resource that the rule would select if it had `export`.
    fn find_missing_export(&mut self, hosts: &[SurveyedHost]) {
        let rule = self.versions[0].rule.clone();
        let is_specific = self.versions[0].describes_export();
        let mut seen = BTreeSet::new();
        for host in hosts {
            let collects = self.collectors.iter().any(|it| it.me.host == host.me.host);
            for spec in host.unexported(&rule.kinds) {
                // Most hosts have files for their own use, and a rule without conditions would take
                // any of them. So such a file needs a further sign that it is meant for others.
                let is_own_file = spec.id.kind() == "file"
                    && (offer::is_directory(spec)
                        || (collects && !spec.id.name().contains(host.me.host.as_str())));
                if (is_own_file && !is_specific) || seen.contains(&(spec.span, &spec.id)) {
                    continue;
                }

                let offer = host.offer_without_export(spec);
                let mut exclusions = self.exclusions(&offer);
                if !exclusions.iter().any(Exclusion::is_about_host) {
                    seen.insert((spec.span, &spec.id));
                }
                if exclusions.iter().all(Exclusion::is_typo) {
                    exclusions.insert(0, Exclusion::no_export(is_specific));
                    self.consider(&offer, &host.sources, exclusions);
                }
            }
        }
    }
}

fn distance(exclusions: &[Exclusion]) -> usize {
    exclusions.iter().map(Exclusion::distance).sum()
}

impl NearMiss {
    /// Whether the rule asks a host or a channel for something that the site has nowhere.
    fn suggests_another_site(&self) -> bool {
        let real = self.exclusions.iter().filter(|exclusion| !exclusion.is_typo());
        real.count() > 1 && self.exclusions.iter().any(Exclusion::points_elsewhere)
    }

    fn warning(&self, rule: &FullRule) -> Diagnostic {
        let reasons = Vec::from_iter(self.exclusions.iter().map(|it| it.text.as_str()));
        let what = if self.is_exported { "export" } else { "resource" };
        let mut help =
            format!("the nearest {what} is {}, but {}", self.subject, reasons.join(", and "));
        if let Some(advice) = self.exclusions.iter().find_map(|it| it.advice.as_ref()) {
            help += &format!("; {advice}");
        }

        let message = format!("{} selects none of the site's exports", rule.mention());
        let mut warning = Diagnostic::warning(rule.span, message).with_help(help);
        warning.related.extend(self.span.map(|span| (span, format!("the nearest {what}"))));
        warning
    }
}
