//! Finds the rules whose `expect.block` can never end. That is only a warning where a host that the
//! check does not see could publish the missing exports. Also finds the rules that defeat a drain.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::cli::inventory::Listed;
use quorate_base::diag::{Diagnostic, Severity};
use quorate_base::spec::rule::Own;
use quorate_engine::graph::Program;
use quorate_exchange::exports::{HostInfo, OperatorSettings};
use quorate_fleet::plan::deadlock::{self, Deadlock};
use quorate_fleet::plan::drain_traps;
use quorate_site::expand::{Host, Memo, Source};
use quorate_template::matching::ThisHost;

/// Other hosts may run other graph files.
pub(super) fn of_graph(program: &Program, me: &ThisHost) -> Vec<Diagnostic> {
    let mut found = diagnostics(
        deadlock::find_for_samples(&[(me, program)], &OperatorSettings::default()),
        false,
    );
    if !program.collect.is_empty() {
        found.extend(drain_warnings(
            &[(me, &Arc::new(program.clone()))],
            OperatorSettings::default(),
        ));
    }
    found
}

/// Without `listed` hosts, this invents some. `is_alone` says that all hosts run this site.
pub(super) fn of_site(source: &Source, listed: &[&Listed], is_alone: bool) -> Vec<Diagnostic> {
    let samples = source.sample_hosts();
    let facts = &quorate_agent::facts::read();
    let mut hosts: Vec<Host<'_>> = listed.iter().map(|host| host.host()).collect();
    let mut is_certain = is_alone;
    if listed.is_empty() {
        hosts.extend(samples.hosts.iter().map(|me| Host { me, facts, private: None }));
        is_certain &= samples.are_representative;
    }

    let mut site = OperatorSettings::default();
    let mut programs = Vec::new();
    let memo = &mut Memo::default();
    for host in hosts {
        let info = HostInfo { labels: host.me.labels.clone(), ..HostInfo::default() };
        site.hosts.insert(host.me.host.clone(), info);
        let expansion = source.for_host(host, memo);
        is_certain &= !expansion.findings.iter().any(Diagnostic::is_error);
        programs.extend(expansion.program.map(|program| (host.me, program)));
    }

    let shared: Vec<_> = programs.iter().map(|(me, program)| (*me, program)).collect();
    let programs: Vec<_> = programs.iter().map(|(me, program)| (*me, &**program)).collect();
    let found = if listed.is_empty() {
        deadlock::find_for_samples(&programs, &site)
    } else {
        deadlock::find(&programs, &[], &site)
    };
    let mut found = diagnostics(found, is_certain);
    found.extend(drain_warnings(&shared, site));
    found
}

fn drain_warnings(hosts: &[(&ThisHost, &Arc<Program>)], site: OperatorSettings) -> Vec<Diagnostic> {
    let mut warnings = Vec::new();
    for (_, warning) in drain_traps::find(hosts, &Arc::new(site)) {
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }
    warnings
}

/// One finding for each rule, however many hosts have it.
fn diagnostics(deadlocks: Vec<Deadlock>, is_certain: bool) -> Vec<Diagnostic> {
    let mut all = BTreeMap::new();
    for deadlock in deadlocks {
        let mut found = deadlock.diagnostic();
        if !is_certain && deadlock.rule.own != Own::Only {
            found.severity = Severity::Warning;
        }
        all.entry(deadlock.rule.span).or_insert(found);
    }
    all.into_values().collect()
}
