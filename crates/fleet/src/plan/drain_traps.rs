//! Finds the collect rules that defeat the drain of an export with `while`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_base::diag::{Diagnostic, Span};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::HealthTerms;
use quorate_base::spec::rule::{Gone, Reference};
use quorate_engine::graph::{self, Program};
use quorate_exchange::desired;
use quorate_exchange::exports::collector::Input;
use quorate_exchange::exports::collector::kept::{KeepCause, SelectingRule, selecting_rules};
use quorate_exchange::exports::drains::backends;
use quorate_exchange::exports::{Address, Content, Export, OperatorSettings, acks};
use quorate_kinds::kind::str_field;
use quorate_template::matching::ThisHost;
use quorate_template::{CollectRule, FullRule};

/// The warnings about the rules of these hosts, each with the host that has the rule.
pub fn find(
    hosts: &[(&ThisHost, &Arc<Program>)],
    site: &Arc<OperatorSettings>,
) -> Vec<(HostName, Diagnostic)> {
    let (exports, terms) = exports_with_while(hosts, site);
    let mut warnings = Vec::new();
    if exports.is_empty() {
        return warnings;
    }

    for &(me, program) in hosts {
        let is_backend = terms.keys().any(|export| export.from == me.host);
        let here = program.on_host(me);
        if !here.collect.iter().any(|rule| may_be_trap(rule, is_backend)) {
            continue;
        }

        let mut seen = BTreeSet::new();
        for selecting in selecting_rules(Input::new(program, me, site, &exports)) {
            let export = &selecting.export.address;
            let Some(span) = span_of(&selecting, &here) else { continue };
            // The other hosts of a role have the same export, perhaps under their own names.
            if !seen.insert((span, export.from == me.host, terms[export].check.clone())) {
                continue;
            }
            let mut found = Vec::from_iter(never_drops(&selecting, span));
            if let Some(rule) = &selecting.rule {
                found.extend(waits_too_long(rule, export, &terms[export]));
                found.extend(restarts_for_ever(rule, export, &here, me));
            }
            for warning in found.into_iter().map(|warning| (me.host.clone(), warning)) {
                if !warnings.contains(&warning) {
                    warnings.push(warning);
                }
            }
        }
    }
    warnings
}

fn exports_with_while(
    hosts: &[(&ThisHost, &Arc<Program>)],
    site: &OperatorSettings,
) -> (Vec<Arc<Export>>, BTreeMap<Address, HealthTerms>) {
    let mut exports = Vec::new();
    let mut terms = BTreeMap::new();
    for &(me, program) in hosts {
        let specs = backends::exporters(program, me);
        if !specs.iter().any(|spec| backends::health_terms(spec).is_some()) {
            continue;
        }
        for (spec, wanted) in specs.into_iter().zip(desired::exports(program, me, &site.policy)) {
            let Some(health) = backends::health_terms(spec) else { continue };
            let address = wanted.address(&me.host);
            terms.insert(address.clone(), health);
            let content = Content::Fields(wanted.fields);
            let export =
                Export { address, content, revision: 0, labels: wanted.labels, to: wanted.to };
            exports.push(Arc::new(export));
        }
    }
    (exports, terms)
}

/// Spares most hosts the work of matching all exports.
fn may_be_trap(rule: &CollectRule, is_backend: bool) -> bool {
    let CollectRule::Full(rule) = rule else { return true };
    rule.gather.is_none() || rule.wait.is_some() || (is_backend && !rule.notify.is_empty())
}

fn span_of(selecting: &SelectingRule, program: &Program) -> Option<Span> {
    if let Some(rule) = &selecting.rule {
        return Some(rule.span);
    }
    program.collect.iter().find_map(|rule| match rule {
        CollectRule::Mgmt { kind, span, .. } if *kind == selecting.export.address.kind => {
            Some(*span)
        }
        _ => None,
    })
}

fn never_drops(selecting: &SelectingRule, span: Span) -> Option<Diagnostic> {
    let rule = selecting.rule.as_ref();
    let why = match selecting.keeps? {
        KeepCause::Freeze => "`gone: freeze` keeps the entry",
        _ if rule.is_some_and(|rule| rule.gone == Gone::Remove) => "its kind cannot be removed",
        _ => "without `gone: remove` or `purge`, the entry stays in place",
    };
    let message = format!(
        "{} can never drop an export with `while`, so each drain fails: {why}",
        rule.map_or_else(|| "this rule".to_owned(), |rule| rule.mention())
    );
    let help = "use `gather`, `gone: remove` with `allow: [remove]`, or a directory with `purge`";
    Some(Diagnostic::warning(span, message).with_help(help))
}

fn waits_too_long(rule: &FullRule, export: &Address, terms: &HealthTerms) -> Option<Diagnostic> {
    let wait = rule.wait?;
    if wait.quiet.min(wait.max) < terms.drain_limit {
        return None;
    }
    let message = format!(
        "the `wait` of {} outlasts the `drain` of a {} with `while` ({} s), so each drain fails",
        rule.mention(),
        export.kind,
        terms.drain_limit.as_secs()
    );
    let help = "shorten the rule's `wait`, or give the export a longer `drain`";
    Some(Diagnostic::warning(rule.span, message).with_help(help))
}

/// Each restart withdraws the export and publishes it again, and both changes cause a restart.
fn restarts_for_ever(
    rule: &FullRule,
    collected: &Address,
    program: &Program,
    me: &ThisHost,
) -> Option<Diagnostic> {
    let mut notified = Vec::new();
    for reference in &rule.notify {
        if let Reference::Resource(id) = reference {
            notified.push(id);
        }
    }
    if notified.is_empty() {
        return None;
    }
    let graph = graph::compile(program, &[]).ok()?.graph;
    let refreshes = graph.edges.iter().filter(|(_, edge)| edge.notify);
    let refreshed = acks::reached(&notified, refreshes.map(|((from, to), _)| (from, to)));

    // A `svc` reloads by default, and a reload needs no drain.
    let restarts = |id: &&ResourceId| {
        let fields = graph.vertices.get(*id).map(|vertex| &vertex.fields);
        let refresh = fields.and_then(|fields| str_field(fields, "refresh"));
        refreshed.contains(*id) && (id.kind() != "svc" || refresh == Some("restart"))
    };
    // With `self: exclude`, the hosts restart each other.
    let is_alike = |own: &Address| {
        own.topic() == collected.topic()
            && own.name.replace(own.from.as_str(), collected.from.as_str()) == collected.name
    };
    let (own, _) = backends::declared(program, me, &graph);
    let mut services =
        own.iter().filter(|(own, _)| is_alike(own)).flat_map(|(_, own)| &own.services);
    let message = format!(
        "{} restarts {} for ever, because it collects the export with `while` of that service",
        rule.mention(),
        services.find(restarts)?
    );
    let help = "publish the address in a second export without `while`, and collect that one";
    Some(Diagnostic::warning(rule.span, message).with_help(help))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GATHER: &str = "gather: {kind: file, name: list, path: /srv/list, content: x}";

    fn warnings(rule: &str) -> Vec<String> {
        let (program, found) = quorate_site::yaml::parse(&format!(
            "graph: g
resources:
  exec: [{{name: restart, cmd: 'true', refreshonly: true}}]
  svc: [{{name: proxy, state: running}}]
  probe: [{{name: health, port: 1, every: 1s}}]
  file:
  - {{name: /purged/, state: exists, recurse: true, purge: true}}
  - {{name: /entry, content: x, hidden: true,
     export: {{while: 'probe[health]', service: ['exec[restart]', 'svc[proxy]'], drain: 10s}}}}
collect: [{{rule: r, kind: file, {rule}}}]
"
        ));
        let program = Arc::new(program.unwrap_or_else(|| panic!("{found:?}")));
        let hosts = ["w1", "w2"].map(|name| ThisHost::new(HostName::parse(name).unwrap()));
        let all = find(&[(&hosts[0], &program), (&hosts[1], &program)], &Arc::default());
        let own = all.into_iter().filter(|(host, _)| host.as_str() == "w1");
        own.map(|(_, warning)| warning.message).collect()
    }

    #[test]
    fn rule_that_defeats_a_drain_gets_one_warning() {
        for (rule, wanted) in [
            ("into: /pool/", "without `gone: remove` or `purge`"),
            ("into: /purged/, gone: freeze", "`gone: freeze` keeps the entry"),
            (&format!("wait: {{quiet: 15s}}, {GATHER}"), "outlasts the `drain`"),
            (&format!("notify: ['exec[restart]'], {GATHER}"), "restarts exec[restart] for ever"),
            (&format!("self: exclude, notify: ['exec[restart]'], {GATHER}"), "for ever"),
        ] {
            let found = warnings(rule);
            assert!(found.len() == 1 && found[0].contains(wanted), "{rule}: {found:?}");
        }
    }

    #[test]
    fn rule_that_drops_the_entry_in_time_gets_no_warning() {
        for rule in [
            "into: /purged/",
            "into: /pool/, gone: remove, allow: [remove]",
            "into: /pool/, where: {name: other}",
            &format!("wait: {{quiet: 2s}}, notify: ['svc[proxy]'], {GATHER}"),
        ] {
            assert_eq!(warnings(rule), [""; 0], "{rule}");
        }
    }
}
