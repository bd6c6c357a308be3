//! Finds cycles, conflicts and missing values without a cluster.
//!
//! [`hosts`] imagines a host for each name, pattern, group and selector of a site, and for pairs of
//! them. The site is expanded for each, and [`guesses`] judges the findings. A finding stays an
//! error only if no fact, label or further group of a real host could prevent it.
//!
//! If every finding were a warning, a dependency cycle would pass in CI. If every finding were an
//! error, correct sites would fail.

mod guesses;
mod hosts;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use self::guesses::{Evidence, Guesses};
use self::hosts::{ImaginedHost, Origin};
use super::placed::{Walk, with_role_backtrace};
use super::{Host, Memo, Source, assertions};
use quorate_base::diag::{Diagnostic, Severity, Span};
use quorate_base::facts::Facts;
use quorate_base::ident::HostName;

/// How many resources all imagined hosts can have together. It keeps a check within seconds.
const RESOURCES_MAX: usize = 1_000_000;

/// A finding of [`Source::survey`].
pub struct SurveyFinding {
    /// The error or warning.
    pub diagnostic: Diagnostic,
    /// The hosts with this finding, if the site has their names and not all hosts have it.
    pub hosts: Vec<HostName>,
}

/// The facts of every imagined host, so that a check has the same result on each machine.
fn usual_facts() -> Facts {
    Facts::from_json(&json!({
        "ip": "192.0.2.1", "ip6": "2001:db8::1", "addresses": {"eth0": "192.0.2.1"},
        "os": "debian", "os_version": "13", "os_codename": "trixie", "os_like": [],
        "arch": "x86_64", "kernel": "6.12.0", "cpus": 4, "memory_mb": 8192,
    }))
}

impl Source {
    /// Expands the site for the hosts that it describes, except those with a graph of their own.
    pub fn survey(&self, has_own_graph: &dyn Fn(&HostName) -> bool) -> Vec<SurveyFinding> {
        let facts = usual_facts();
        let mut memo = Memo::default();
        let mut report = Report::default();
        let mut resources = 0;

        for imagined in hosts::all(self).iter().filter(|it| !has_own_graph(&it.me.host)) {
            if resources > RESOURCES_MAX {
                let found = Diagnostic::warning(
                    Span { line: 1, column: 1, ..Span::default() },
                    "the site is too large to check for all of its hosts and groups",
                );
                report.add(
                    found.with_help("check it with `--hosts`, or run `quorate plan`"),
                    Evidence::Likely,
                    None,
                );
                break;
            }

            let host = Host { me: &imagined.me, facts: &facts, private: None };
            memo.assumed_terms.clone_from(&imagined.assumed);
            match self.walk(host, &mut memo) {
                Ok(walk) => {
                    let version = memo.version;
                    report.add_host(imagined, &walk, memo.assemble(&walk, host).findings);
                    // A host that is like the previous one costs almost nothing.
                    if memo.version != version {
                        resources += walk.item_count;
                    }
                }
                Err(found) => {
                    // Each further host would take seconds to reach the limit.
                    let is_last = found.is_about_size;
                    report.add(found, Evidence::Likely, Some(imagined));
                    if is_last {
                        break;
                    }
                }
            }
        }
        report.0.into_values().collect()
    }
}

/// One finding for each place, or two if it has both a warning and an error.
#[derive(Default)]
struct Report(BTreeMap<(Span, bool), SurveyFinding>);

impl Report {
    /// `findings` has those of the declarations, and those of the graph.
    fn add_host(&mut self, host: &ImaginedHost, walk: &Walk<'_>, findings: Vec<Diagnostic>) {
        let is_combined = matches!(host.origin, Origin::Combined(_));
        let is_ruled_out = is_combined && !assertions::failures(walk).is_empty();
        if findings.is_empty() || is_ruled_out {
            return;
        }

        let guesses = Guesses::of(walk, host);
        let mut of_declarations = BTreeSet::new();
        for placed in &walk.placed {
            for found in &placed.expanded.findings {
                of_declarations.insert((found.span, &found.message));
                let evidence = guesses.judge_declaration(placed, found);
                self.add(
                    with_role_backtrace(walk, placed.frame, found.clone()),
                    evidence,
                    Some(host),
                );
            }
        }
        for found in findings.iter().filter(|it| !of_declarations.contains(&(it.span, &it.message)))
        {
            if found.is_error() || !is_combined {
                self.add(found.clone(), guesses.judge_graph(found), Some(host));
            }
        }
    }

    fn add(&mut self, mut found: Diagnostic, evidence: Evidence, host: Option<&ImaginedHost>) {
        // Other facts or labels would hardly make the site small enough.
        let evidence = if found.is_about_size { Evidence::Certain } else { evidence };
        if evidence == Evidence::Nothing {
            return;
        }
        let key = (found.span, found.is_error());
        let origin = host.map_or(&Origin::Any, |host| &host.origin);
        let is_guess = evidence == Evidence::Likely && found.is_error();
        if is_guess || matches!(origin, Origin::Combined(_)) {
            found.severity = Severity::Warning;
        }
        let name = host.filter(|_| *origin == Origin::Named).map(|host| host.me.host.clone());

        if let Some(known) = self.0.get_mut(&key)
            && (known.diagnostic.is_error() || !found.is_error())
        {
            if !known.hosts.is_empty() && known.hosts.last() != name.as_ref() {
                known.hosts.extend(name);
            }
            return;
        }

        if let Origin::Selected(description) | Origin::Combined(description) = origin {
            found.message = format!("for a host {description}: {}", found.message);
        }
        if let (Origin::Combined(_), Some(help)) = (origin, &mut found.help) {
            help.push_str("; if no host can be both, say so under `assert`");
        }
        self.0.insert(key, SurveyFinding { diagnostic: found, hosts: Vec::from_iter(name) });
    }
}
