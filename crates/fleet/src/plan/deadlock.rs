//! Finds the rules whose `expect.block` can never end, because the exports that they wait for are
//! published only after such a rule. A rule that merely lacks hosts is fine: they may still join.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_base::diag::Diagnostic;
use quorate_base::ident::{HostName, ResourceId, counted};
use quorate_base::spec::Fields;
use quorate_base::spec::rule::Own;
use quorate_engine::graph::{Program, RuleOrder};
use quorate_exchange::desired;
use quorate_exchange::exports::{Address, Content, Export, OperatorSettings};
use quorate_template::FullRule;
use quorate_template::matching::{Filter, Subject, ThisHost, is_among};

/// A rule that would wait for ever on a host.
#[derive(Clone, Debug)]
pub struct Deadlock {
    pub host: HostName,
    pub rule: Arc<FullRule>,
    /// An export that the rule needs.
    export: ResourceId,
    /// A rule that this export waits for.
    awaited: Arc<FullRule>,
}

impl Deadlock {
    pub fn diagnostic(&self) -> Diagnostic {
        let message = format!(
            "{} would deadlock: `block` waits for {}, but {} is published only after {}",
            self.rule.mention(),
            counted(self.rule.expect.min, "export"),
            self.export,
            self.awaited.mention(),
        );
        let help = "export a resource that does not come after the rule, or remove `block`";
        Diagnostic::error(self.rule.span, message).with_help(help)
    }
}

struct BlockingRule<'h> {
    me: &'h ThisHost,
    rule: Arc<FullRule>,
}

struct PlannedExport {
    export: Arc<Export>,
    /// The indexes of the blocking rules that come before it.
    awaits: Vec<usize>,
}

/// The deadlocks among these hosts. `published` has the exports that are in the store already.
pub fn find(
    hosts: &[(&ThisHost, &Program)],
    published: &[Arc<Export>],
    site: &OperatorSettings,
) -> Vec<Deadlock> {
    search(hosts, published, site, usize::MAX)
}

/// The deadlocks that remain even if each of these hosts stands for any number of similar ones.
pub fn find_for_samples(hosts: &[(&ThisHost, &Program)], site: &OperatorSettings) -> Vec<Deadlock> {
    search(hosts, &[], site, 1)
}

/// No rule needs more than `enough` exports.
fn search(
    hosts: &[(&ThisHost, &Program)],
    published: &[Arc<Export>],
    site: &OperatorSettings,
    enough: usize,
) -> Vec<Deadlock> {
    if !hosts.iter().any(|(_, program)| program.full_rules().any(|rule| rule.expect.block)) {
        return Vec::new();
    }
    let (rules, exports) = list(hosts, published, site);
    let selected: Vec<_> = rules.iter().map(|rule| rule.select(&exports, site)).collect();

    // Each rule that can go on frees the exports after it, and these may free further rules.
    let mut stuck: BTreeSet<usize> = (0..rules.len()).collect();
    loop {
        let awaited = |it: &PlannedExport| it.awaits.iter().copied().find(|at| stuck.contains(at));
        let mut deadlocks = BTreeMap::new();
        for &at in &stuck {
            let BlockingRule { me, rule } = &rules[at];
            let free = selected[at].iter().filter(|export| awaited(export).is_none()).count();
            let delayed = selected[at].iter().find_map(|it| Some((&it.export, awaited(it)?)));
            if let Some((export, other)) = delayed
                && free < rule.expect.min.min(enough)
            {
                let deadlock = Deadlock {
                    host: me.host.clone(),
                    rule: rule.clone(),
                    export: export.address.id(),
                    awaited: rules[other].rule.clone(),
                };
                deadlocks.insert(at, deadlock);
            }
        }
        if deadlocks.len() == stuck.len() {
            return deadlocks.into_values().collect();
        }
        stuck = deadlocks.into_keys().collect();
    }
}

fn list<'h>(
    hosts: &[(&'h ThisHost, &Program)],
    published: &[Arc<Export>],
    site: &OperatorSettings,
) -> (Vec<BlockingRule<'h>>, Vec<PlannedExport>) {
    let names: BTreeSet<&HostName> = hosts.iter().map(|(me, _)| &me.host).collect();
    let stored: BTreeSet<&Address> = published.iter().map(|export| &export.address).collect();
    let mut rules = Vec::new();
    let mut exports = Vec::new();
    for export in published.iter().filter(|export| !names.contains(&export.address.from)) {
        exports.push(PlannedExport { export: export.clone(), awaits: Vec::new() });
    }

    for &(me, program) in hosts {
        let program = program.on_host(me);
        let order = RuleOrder::of(&program);
        let mut later = Vec::new();
        for rule in program.full_rules().filter(|rule| rule.expect.block) {
            later.push((rules.len(), order.after(&rule.id).resources));
            rules.push(BlockingRule { me, rule: rule.clone() });
        }

        for wanted in desired::exports(&program, me, &site.policy) {
            let address = wanted.address(&me.host);
            let mut awaits = Vec::new();
            // The store keeps the earlier version of an export that waits.
            if let Some(id) = &wanted.awaits
                && !stored.contains(&address)
            {
                awaits.extend(later.iter().filter(|(_, all)| all.contains(id)).map(|(at, _)| *at));
            }
            let content = Content::Fields(wanted.fields);
            let export =
                Export { address, content, revision: 0, labels: wanted.labels, to: wanted.to };
            exports.push(PlannedExport { export: Arc::new(export), awaits });
        }
    }
    (rules, exports)
}

impl BlockingRule<'_> {
    fn select<'e>(
        &self,
        exports: &'e [PlannedExport],
        site: &OperatorSettings,
    ) -> Vec<&'e PlannedExport> {
        let BlockingRule { me, rule } = self;
        let Ok(filter) = Filter::of_rule(&rule.filter, rule.bindings.as_ref()) else {
            return Vec::new();
        };
        let no_fields = Fields::new();
        let is_selected = |PlannedExport { export, .. }: &&PlannedExport| {
            let Address { channel, kind, from, name } = &export.address;
            if !rule.kinds.contains(kind)
                || !rule.channels.contains(channel)
                || matches!((rule.own, *from == me.host), (Own::Exclude, true) | (Own::Only, false))
                || !is_among(&export.to, &me.host, &me.labels)
            {
                return false;
            }
            let subject = Subject {
                name,
                kind,
                host: from,
                channel,
                labels: &export.labels,
                host_labels: &site.labels(from),
                fields: export.content.open().unwrap_or(&no_fields),
            };
            filter.test(&subject, me).is_none()
        };
        exports.iter().filter(is_selected).collect()
    }
}
