//! Tracks the exports of this host that a rule with `gather` must wait for. Without the wait, a
//! host would first write a list that lacks its own entry, and reload a service with it.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::exports::collector::{AwaitedExport, EarlierVersion};
use crate::exports::publish::wanted;
use crate::exports::{Address, Content, Export, Policy};
use quorate_base::ident::ResourceId;
use quorate_engine::graph::{Program, RuleOrder};
use quorate_site::expand::OUTPUT;
use quorate_template::FullRule;
use quorate_template::matching::ThisHost;

/// An export that this host is going to publish.
#[derive(Clone, Debug)]
pub struct OwnExport {
    /// The resource that declares the export.
    pub resource: ResourceId,
    /// What the export waits for before it is published, as in [`wanted::WantedExport::awaits`].
    pub awaits: Option<ResourceId>,
    /// The export, whose fields may still be placeholders.
    pub export: Arc<Export>,
    /// The rules that come before the export.
    rules_before: BTreeSet<Arc<str>>,
}

/// The exports of this host that a rule with `gather` may select.
#[derive(Clone, Debug, Default)]
pub struct OwnExports {
    all: Arc<[OwnExport]>,
    /// The exports that have not come back from the store yet.
    missing: Vec<OwnExport>,
    /// The exports that have failed or were refused. No rule waits for them.
    excused: BTreeSet<Address>,
}

impl OwnExports {
    /// Switches to the exports of another program.
    pub fn declare(&mut self, program: &Program, me: &ThisHost) {
        self.all = declared(program, me).into();
        let addresses: BTreeSet<&Address> =
            self.all.iter().map(|own| &own.export.address).collect();
        self.excused.retain(|address| addresses.contains(address));
    }

    /// Returns the own exports that `exports` still lacks. That list is sorted by address.
    pub fn awaited(&mut self, exports: &[Arc<Export>]) -> Vec<AwaitedExport> {
        self.missing.clear();
        for own in self.all.iter() {
            let address = &own.export.address;
            if exports.binary_search_by(|export| export.address.cmp(address)).is_ok() {
                self.excused.remove(address);
            } else if !self.excused.contains(address) {
                self.missing.push(own.clone());
            }
        }
        let awaited = |own: &OwnExport| AwaitedExport {
            export: Arc::clone(&own.export),
            earlier: EarlierVersion::Unpublished(own.rules_before.clone()),
        };
        self.missing.iter().map(awaited).collect()
    }

    /// The exports that have not come back from the store yet.
    pub fn missing(&self) -> &[OwnExport] {
        &self.missing
    }

    /// Ends the wait for each export that `will_not_come`. Returns whether there was one.
    pub fn stop_waiting_for(&mut self, will_not_come: impl Fn(&OwnExport) -> bool) -> bool {
        let mut has_excused = false;
        for own in self.missing.extract_if(.., |own| will_not_come(own)) {
            has_excused |= self.excused.insert(own.export.address.clone());
        }
        has_excused
    }
}

fn declared(program: &Program, me: &ThisHost) -> Vec<OwnExport> {
    if !program.full_rules().any(|rule| rule.gather.is_some()) {
        return Vec::new();
    }
    let program = program.on_host(me);
    let gathering: Vec<_> = program.full_rules().filter(|it| it.gather.is_some()).collect();
    let order = RuleOrder::of(&program);
    let after_rule: Vec<_> = gathering.iter().map(|rule| order.after(&rule.id).resources).collect();

    // The collector applies the policy. Both lists have the order of the program.
    let wanted = wanted::wanted(&program, me, &Policy::Absent);
    let exporting = program.resources.iter().filter(|spec| spec.export.is_some());
    let mut all = Vec::new();
    for (spec, wanted) in exporting.zip(wanted) {
        let is_gathered = |rule: &&Arc<FullRule>| {
            rule.kinds.contains(&wanted.kind) && rule.channels.contains(&wanted.channel)
        };
        if wanted.problem.is_some() || !gathering.iter().any(is_gathered) {
            continue;
        }
        let mut rules_before = BTreeSet::new();
        for (rule, after) in gathering.iter().zip(&after_rule) {
            // A hidden resource has no edges from the outputs that it reads.
            let may_read_output = spec.is_stand_in() && after.iter().any(|id| id.kind() == OUTPUT);
            let is_after = after.contains(&spec.id);
            if wanted.awaits.is_some() && (is_after || may_read_output) {
                rules_before.insert(rule.id.clone());
            }
        }
        let export = Arc::new(Export {
            address: wanted.address(&me.host),
            content: Content::Fields(Default::default()),
            revision: 0,
            labels: wanted.labels,
            to: wanted.to,
        });
        all.push(OwnExport {
            resource: spec.id.clone(),
            awaits: wanted.awaits,
            export,
            rules_before,
        });
    }
    all
}
