//! The collector decides which exports become resources of this host. The
//! [planner](crate::desired::Planner) calls [`Collector::step`] with the exports of the
//! [working set](super::working_set), the collect rules of the graph file, and the operator's
//! settings (host labels and export policy). It then compiles the resulting resources into the
//! desired graph.
//!
//! The rules are checked in the order of the file, and the first rule that matches *selects* the
//! export. If that rule has `last: false`, the following rules can select the export too. What the
//! rules decide about one export is its *verdict*. A bad export affects only its own resource.
//!
//! A rule can *hold* back a change and keep applying its earlier exports. For example, a rule with
//! the *guard* `expect: {min: 2}` does so while it finds fewer than two exports.
//!
//! A rule with `gather` makes one resource from all its exports, such as the list of backends of a
//! load balancer. Before a host restarts such a backend, it *drains* it: the host withdraws the
//! export, and waits until the collecting hosts have dropped it.
//!
//! To follow an export, read `judgements` for its verdict, `resolve` for the steps from there to a
//! resource, and `places` for the position of its rule in the graph.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use self::context::{Context, LocalIndex};
use self::export::Candidate;
use self::former_rules::FormerRules;
use self::hold::Holds;
use self::judgements::{Judgements, Verdict};
use self::kept::Leftovers;
use self::messages::Message;
use self::occupied::Occupied;
use self::outcome::Collection;
use self::resolve::{Resolution, resolve_verdicts};
use self::rule::CompiledRule;
use self::rule_set::{Rule, Rules, compile_policy};
use self::trace_log::Trace;
use super::{Address, Export, OperatorSettings};
use quorate_engine::graph::{Collected, Program};
use quorate_template::matching::ThisHost;

mod awaited;
mod checks;
mod conflicts;
mod context;
mod delays;
pub mod deselection;
mod export;
mod faulty;
mod first_results;
mod former_rules;
mod gather;
mod guard;
mod hold;
mod identity;
mod input;
mod judgements;
pub mod kept;
mod last_set;
mod lists;
mod messages;
mod mgmt_rule;
mod occupied;
mod order;
pub mod outcome;
mod places;
mod removal;
mod resolve;
mod rule;
mod rule_set;
mod saved_guards;
pub mod selection;
mod sudden_drop;
pub mod trace;
mod trace_log;

pub use self::delays::RuleDelay;
pub use self::first_results::FirstResults;
pub use self::former_rules::CollectorStep;
pub use self::gather::KeptTemplates;
pub use self::input::{AwaitedExport, EarlierVersion, Input, KnownExports};
pub use self::lists::CollectedList;
pub use self::outcome::{GatherFailure, ImpliedEdges, Problems};
pub use self::removal::{read_removals, write_removals};
pub use self::saved_guards::SavedGuards;

/// Turns exports into resources of this host. It caches results between calls of
/// [`Collector::step`], so the cost of a call depends only on what has changed.
#[derive(Clone, Default)]
pub struct Collector {
    /// The [`Input::version`] for which the rules are compiled.
    version: Option<u64>,
    /// The host and the operator's settings for which the rules are compiled.
    compiled_for: Option<(ThisHost, Arc<OperatorSettings>)>,
    /// The part of the graph file that applies on this host. `None` if the whole file applies.
    program_here: Option<Arc<Program>>,
    /// Lookups in the local resources, such as which paths they manage.
    local_index: Arc<LocalIndex>,
    /// The compiled collect rules and export policy.
    rules: Arc<Rules>,

    /// The cached verdicts on each export.
    judgements: Judgements,
    /// The verdicts that [`Collector::compile_rules`] has discarded, with their rules. They stay
    /// until the step has compared them with the new ones.
    discarded_verdicts: Option<(Arc<Rules>, Judgements)>,
    /// The rules that used to select an export. A drain of that export must wait for them too.
    former_rules: FormerRules,
    /// The resources of withdrawn exports that stay on this host, because no rule removes them.
    leftovers: Leftovers,
    /// For each collected resource, the instruction that removes it, such as `state: absent` for a
    /// file. The agent saved the list before it restarted. The collector applies an entry when no
    /// host exports its resource any more.
    pending_removals: Vec<Collected>,

    /// The state that each rule needs to hold back a change.
    holds: Holds,
    /// The changes that the rules have held back in the last step.
    delays: Vec<RuleDelay>,

    /// Which rules have ever had a result on this host. Until a rule has had one, the resources
    /// after it must wait. The agent saves this, and restores it before the first step.
    pub first_results: FirstResults,
    /// The earlier templates that `gather` uses while an edit waits for this host's turn in a
    /// rolling restart.
    pub kept_templates: KeptTemplates,
    /// The exports that operators have withdrawn on purpose. A guard does not keep an export whose
    /// loss an operator has [confirmed](deselection).
    pub withdrawn: Arc<BTreeSet<String>>,
    /// The exports that their hosts have withdrawn for a drain.
    pub draining: BTreeSet<Address>,
    /// The hosts that belong to each rule's list of exports. The exporting hosts read this, so that
    /// the last healthy entry of a list is not drained for a restart.
    pub lists: Vec<CollectedList>,
}

impl Collector {
    /// Creates a collector with the [`Collection::pending_removals`] that the agent has saved.
    pub fn new(pending_removals: Vec<Collected>) -> Self {
        Collector { pending_removals, ..Collector::default() }
    }

    /// Restores the guards that the agent has saved. Call this before the first step.
    pub fn resume_guards(&mut self, saved: SavedGuards) {
        self.holds = Holds::resume(saved);
    }

    /// Processes all changes and returns the resources that this host should manage.
    pub fn step(&mut self, now: Duration, input: Input<'_>) -> Collection {
        self.note_events_since_last_step(now, &input);

        // A resource carries the name of its rule, and an edit may have renamed that rule.
        let mut applied = Cow::Borrowed(input.applied);
        let has_recompiled = self.compile_rules(now, &input);
        if has_recompiled {
            removal::update_rule_names(&self.rules, &self.holds, applied.to_mut());
            removal::update_rule_names(&self.rules, &self.holds, &mut self.pending_removals);
        }
        let input = Input { applied: &applied, ..input };

        let judged_count = self.judge_changed_exports(now, &input);
        let collection = self.make_resources(now, &input);

        // The state of the rules is read last, because the steps above change it.
        Collection {
            judged: judged_count,
            next_step_at: self.holds.next_step_at(now),
            is_waiting: self.delays.iter().any(RuleDelay::is_work),
            guards: self.holds.to_save(),
            pending_removals: removal::removals_to_save(
                &input.program.collect,
                &collection.resources,
                &self.pending_removals,
            ),
            ..collection
        }
    }

    /// Notes the finished removals, the holds that an operator has released, and the time.
    fn note_events_since_last_step(&mut self, now: Duration, input: &Input<'_>) {
        self.pending_removals.retain(|removal| !input.removed.contains(&removal.id));
        for rule in input.accepted {
            self.holds.release(rule);
        }
        self.holds.forget_absent_rules(now);
    }

    /// Evaluates the rules for each export that has changed, and returns the number of these.
    fn judge_changed_exports(&mut self, now: Duration, input: &Input<'_>) -> usize {
        let program = self.program_here(input.program);
        let context = &Context::new(now, input, &program, &self.rules, &self.local_index)
            .with_withdrawals(&self.withdrawn, &self.draining);
        let judge = |export: &Export| context.judge(export, &mut Trace::default());
        let (judged_count, mut replaced) = self.judgements.update(input.exports, judge);

        // Compare the earlier verdicts with the new ones to find the rules that no longer select an
        // export. If the rules were compiled again, all earlier verdicts have been replaced.
        let current = (&*self.rules, &self.judgements);
        match self.discarded_verdicts.take() {
            Some((rules, earlier)) => {
                self.former_rules.record_deselections((&rules, earlier.all()), current)
            }
            None => self.former_rules.record_deselections((&self.rules, &replaced), current),
        }

        // An export that has no new verdict was withdrawn, and may leave its resource behind.
        replaced.retain(|(export, _)| self.judgements.find(&export.address).is_none());
        self.leftovers.record_withdrawals(context, &replaced);
        judged_count
    }

    /// Turns the verdicts into resources, and gives each rule its position in the graph.
    fn make_resources(&mut self, now: Duration, input: &Input<'_>) -> Collection {
        let program = self.program_here(input.program);
        let context = &Context::new(now, input, &program, &self.rules, &self.local_index)
            .with_withdrawals(&self.withdrawn, &self.draining);
        let verdicts = self.judgements.all();
        let Resolution { mut collection, results, mut delays } = resolve_verdicts(
            context,
            verdicts,
            &self.kept_templates,
            &mut self.holds,
            &mut self.pending_removals,
        );

        // A delay that the last step had too keeps its start time.
        for delay in &mut delays {
            delay.inherit_start_time(&self.delays);
        }
        self.delays = delays;
        self.lists = lists::update_members(context, verdicts, &mut self.holds);

        // A directory with `purge` deletes unmanaged files, but not while a problem, such as a
        // conflict, withholds an export from the graph.
        self.leftovers.may_purge = !collection.is_withheld;

        let resources = &collection.resources;
        collection.places =
            places::place_rules(context, resources, &results, &mut self.first_results);
        collection.implied_edges = places::implied_edges(context, resources, &mut self.holds);
        collection
    }

    /// Compiles the rules that have changed, and discards the cached results that are no longer
    /// valid. Returns false if the graph file, the host and the settings are all unchanged.
    fn compile_rules(&mut self, now: Duration, input: &Input<'_>) -> bool {
        let changed = self.changes_in(input);
        self.version = Some(input.version);
        self.compiled_for = Some((input.me.clone(), Arc::clone(input.operator_settings)));

        // The name and the labels of this host decide which part of the file applies here.
        let has_new_program = changed.program || changed.this_host;
        let has_new_settings = changed.host_settings || changed.policy;
        if !has_new_program && !has_new_settings {
            return false;
        }

        if has_new_program {
            self.program_here = match input.program.on_host(input.me) {
                Cow::Borrowed(_) => None,
                Cow::Owned(part) => Some(Arc::new(part)),
            };
            self.local_index = Arc::default();
        }
        let policy = if changed.policy {
            Arc::new(compile_policy(&input.operator_settings.policy))
        } else {
            Arc::clone(&self.rules.policy)
        };
        let rules = Rules::new(&self.program_here(input.program).collect, policy, &self.rules);

        // The verdicts survive an edit of the graph file that leaves the rules as they are.
        let has_new_host_or_settings = changed.this_host || has_new_settings;
        if has_new_host_or_settings || !rules.is_equivalent_to(&self.rules) {
            self.discarded_verdicts =
                Some((Arc::clone(&self.rules), std::mem::take(&mut self.judgements)));
        }

        // An edited or renamed rule inherits the state of its earlier version.
        if has_new_program {
            let declared: Vec<_> = rules.full_rules().map(|rule| &rule.declared).collect();
            let earlier_names = self.holds.carry_over_to(&declared, now);
            self.first_results.carry_over_to(&declared, &earlier_names);
        }
        self.rules = Arc::new(rules);
        self.holds.note_rules_changed();
        true
    }

    fn changes_in(&self, input: &Input<'_>) -> InputChanges {
        let program = self.version != Some(input.version);
        let Some((me, old)) = &self.compiled_for else {
            return InputChanges { program, this_host: true, host_settings: true, policy: true };
        };

        // Usually the settings are the same `Arc`, which saves a comparison of all hosts.
        let new = input.operator_settings;
        let may_differ = !Arc::ptr_eq(old, new);
        InputChanges {
            program,
            this_host: me != input.me,
            host_settings: may_differ && (old.hosts != new.hosts || old.proved != new.proved),
            policy: may_differ && old.policy != new.policy,
        }
    }

    /// Whether this rule is holding back an update, because more exports have disappeared than
    /// `expect` allows, or because an export has no usable version. An operator can release the
    /// update with `quorate collect accept`.
    pub fn is_holding_back(&self, rule: &str) -> bool {
        self.holds.can_release(rule)
    }

    /// The changes that the rules have held back in the last step.
    pub fn delays(&self) -> &[RuleDelay] {
        &self.delays
    }

    /// The [names](Address::name_in_topic) of the exports that the rules select or keep. `None` if
    /// there are more than `limit`.
    pub fn selected_names(&self, limit: usize) -> Option<BTreeSet<String>> {
        // An export that is not applied because of a problem (`Held`) counts as selected too.
        let is_selected =
            |verdict: &Verdict| verdict.rule().is_some() || matches!(verdict, Verdict::Held(_));
        let judged = self.judgements.all().iter();
        let selected = judged.filter(|(_, verdicts)| verdicts.iter().any(is_selected));

        // Several hosts can export the same name, which counts only once.
        let mut by_name = BTreeMap::new();
        for export in selected.map(|(export, _)| export).chain(self.kept_exports()) {
            let Address { channel, kind, name, .. } = &export.address;
            by_name.insert((channel, kind, name), &export.address);
            if by_name.len() > limit {
                return None;
            }
        }
        Some(by_name.into_values().map(Address::name_in_topic).collect())
    }

    /// The earlier exports that the rules keep applying.
    pub fn kept_exports(&self) -> impl Iterator<Item = &Arc<Export>> {
        self.holds.kept_exports().map(|(_, export, _)| export)
    }

    /// The part of the graph file that applies on this host. Resources and rules that are
    /// restricted to other hosts are omitted.
    pub(crate) fn program_here(&self, program: &Arc<Program>) -> Arc<Program> {
        Arc::clone(self.program_here.as_ref().unwrap_or(program))
    }
}

/// The parts of an [`Input`] that differ from those for which the rules are compiled.
struct InputChanges {
    program: bool,
    this_host: bool,
    /// The labels and other settings of any host, or the start of etcd authentication.
    host_settings: bool,
    policy: bool,
}

impl std::fmt::Debug for Collector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Collector").finish_non_exhaustive()
    }
}

#[cfg(test)]
pub(in crate::exports) mod tests;
