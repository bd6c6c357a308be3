//! The state machine of a host's undos. The agent, its dry run and the simulation all use it.
//!
//! ```text
//!                                  ┌─ Examined ◀─ Examine ◀─┐
//!  Graph, Changed ─────────────────┴────────────▶ plan ─────┴─▶ Save ─▶ Saved ─▶ Run
//!  Idle, AtRest, Apply, Forget ─▶ Save ─▶ Saved ───▲
//! ```
//!
//! - Runs write to the ledger from other threads. So the caller locks it for [`Undoer::step`] and
//!   the resulting [`Effect::Save`] together, and sends [`Event::Saved`] before any other event.
//! - A due undo enters the graph only after its fate is on the disk.
//! - All that must survive a crash is in the ledger. A new `Undoer` goes on from there.
//! - Each event passes over the entries a fixed number of times.
//! - A settled ledger stays unread for as long as [`Undoer::step_unread`] takes the events.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use super::plain::SkippableEntries;
use super::plan::{Plan, holds, plan};
use super::{
    Arrangement, Certainty, Conditions, Owners, Progress, RunResults, SiteQueries, Work, arrange,
    confirmation, failing, revisions,
};
use quorate_base::ident::ResourceId;
use quorate_kinds::kind;
use quorate_kinds::ledger::history::History;
use quorate_kinds::ledger::{
    Basis, Entries, Entry, Fate, Revision, Settlement, UndoReport, UndoVerdict, View,
};
use quorate_kinds::names::UNDO;
use quorate_kinds::risk::Risk;

/// A graph without undos, and the conditions under which the host runs it.
#[derive(Clone)]
pub struct Inputs {
    pub owners: Arc<Owners>,
    pub conditions: Conditions,
}

pub enum Event {
    /// The host has a new graph. These resources of the last one are `running`.
    Graph { inputs: Inputs, running: Vec<ResourceId> },
    /// The graph is the same, but [`Undoer::needs_plan`].
    Changed(Inputs),
    /// The engine has finished its work.
    Idle(RunResults),
    /// The engine is still idle after the effects of [`Event::Idle`].
    AtRest,
    /// An operator has seen the entries with these numbers, and wants them undone.
    Apply(Vec<u64>),
    /// An operator has seen the entries with these numbers, and wants their objects to stay.
    Forget(Vec<u64>),
    /// The answer to [`Effect::Examine`]: the risks of each undo that no user has just confirmed.
    Examined(BTreeMap<String, Vec<Risk>>),
    /// The answer to [`Effect::Save`]. The revision holds in memory even after an error.
    Saved(Result<(), String>),
    /// The agent ends. A step may have caused that by its refresh, which must not be repeated.
    Stopping(RunResults),
}

pub enum Effect {
    /// Find out by a dry run what the undos of these entries would do. It is the only effect.
    Examine(Vec<Entry>),
    /// Revise the ledger. If a step returns this effect, it is the last one.
    Save(Revision),
    /// Run this graph, or with `None` the graph without undos.
    Run(Option<Arrangement>),
    /// Run these resources once more, so that they enter the ledger.
    Record(BTreeSet<ResourceId>),
    /// Run these resources and steps again, if they have run already.
    Retry(BTreeSet<ResourceId>),
    Report(UndoReport),
}

/// What follows on [`Event::Saved`].
#[derive(Default)]
enum AfterSave {
    #[default]
    Nothing,
    Plan,
    Run(Box<Plan>),
}

#[derive(Default)]
pub struct Undoer {
    owners: Arc<Owners>,
    /// `None` before the first plan.
    conditions: Option<Conditions>,
    is_plan_outdated: bool,
    plain: SkippableEntries,
    progress: Progress,
    /// Whether each resource of the graph has succeeded, and so has made its entries.
    has_run_all: bool,
    /// For the plan under way: the examined resources, each with the risks of its undo.
    examined: BTreeMap<String, Vec<Risk>>,
    after_save: AfterSave,
    /// The change count of the ledger from which the running steps come. `None` without steps.
    arranged_at: Option<u64>,
    /// The resources of the running graph that may fail beside the old objects that they replace.
    successors: BTreeSet<ResourceId>,
    /// The resources for the next [`Effect::Record`].
    unrecorded: BTreeSet<ResourceId>,
    /// Whether an operator or a rollback has made entries due since the last [`Effect::Run`]. Their
    /// steps may have run already, and left them as they were.
    repeats_steps: bool,
    /// Whether a new graph may have given an administrator another key.
    may_lift_lockout: bool,
    is_undecided: bool,
    held: usize,
    save_error: Option<String>,
}

impl Undoer {
    /// The plan that [`Undoer::step`] saves for these inputs. `last` is the basis of the ledger.
    pub fn preview(
        entries: &Entries,
        last: Option<&Basis>,
        next: &Inputs,
        site: &dyn SiteQueries,
    ) -> Plan {
        plan(entries, last, &next.owners, &next.conditions, site, None)
    }

    pub fn step(&mut self, ledger: View<'_>, site: &dyn SiteQueries, event: Event) -> Vec<Effect> {
        match event {
            Event::Graph { mut inputs, running } => {
                inputs.conditions.old_runs.extend(leaving(running, &inputs.owners, ledger.entries));
                self.take_graph(inputs);
                self.plan(ledger, site)
            }
            Event::Changed(inputs) => {
                self.take_inputs(inputs);
                self.plan(ledger, site)
            }
            Event::Idle(results) => self.take_results(ledger, results),
            Event::AtRest => self.retry_lockouts(ledger.entries),
            Event::Apply(shown) => {
                let revision = revisions::confirm(ledger.entries, &shown, &self.progress.blocked);
                vec![self.save_decision(revision)]
            }
            Event::Forget(shown) => self.forget(ledger.entries, &shown),
            Event::Examined(mut found) => {
                for (resource, risks) in &mut self.examined {
                    *risks = found.remove(resource).unwrap_or_default();
                }
                self.plan(ledger, site)
            }
            Event::Saved(result) => match std::mem::take(&mut self.after_save) {
                // The next plan writes the ledger again, and reports if that fails.
                AfterSave::Nothing => Vec::new(),
                AfterSave::Plan => {
                    self.save_error = result.err();
                    self.plan(ledger, site)
                }
                AfterSave::Run(plan) => {
                    self.save_error = result.err();
                    self.run(ledger, &plan)
                }
            },
            Event::Stopping(results) => {
                let revision = revisions::finished(ledger.entries, &results, self.history());
                vec![self.save(revision, AfterSave::Nothing)]
            }
        }
    }

    /// Like [`Undoer::step`], for a ledger that is as the last agent has settled it. `None` if the
    /// event needs the entries, and so must go to that function.
    pub fn step_unread(&mut self, settlement: &Settlement, event: &Event) -> Option<Vec<Effect>> {
        let is_settled =
            |inputs: &Inputs| settlement_for(&inputs.owners, &inputs.conditions) == *settlement;
        match event {
            Event::Graph { inputs, running } if running.is_empty() && is_settled(inputs) => {
                self.take_graph(inputs.clone());
                Some(vec![Effect::Run(None)])
            }
            Event::Changed(inputs) if is_settled(inputs) => {
                self.take_inputs(inputs.clone());
                Some(vec![Effect::Run(None)])
            }
            Event::Idle(results) if results.is_success() => {
                self.has_run_all = true;
                self.progress.settle(&self.owners.graph, BTreeSet::new(), BTreeSet::new());
                Some(Vec::new())
            }
            Event::AtRest => {
                self.may_lift_lockout = false;
                Some(Vec::new())
            }
            _ => None,
        }
    }

    /// What the next agent may rely on, if this one stops now with nothing left to do.
    pub fn settlement(&mut self, ledger: View<'_>, site: &dyn SiteQueries) -> Option<Settlement> {
        let conditions = self.conditions.as_ref()?;
        if !self.has_run_all
            || self.has_work()
            || self.save_error.is_some()
            || conditions.certainty() != Certainty::Full
        {
            return None;
        }

        // The runs have made entries that no plan has seen yet.
        let plain = Some(self.plain.search(&self.owners));
        let plan = plan(ledger.entries, ledger.basis, &self.owners, conditions, site, plain);
        let settlement = settlement_for(&self.owners, conditions);
        let is_settled = plan.revision.changed.is_empty()
            && plan.revision.ended.is_empty()
            && ledger.basis == Some(&settlement.basis)
            && ledger.entries.values().all(|it| matches!(it.fate, Fate::Managed | Fate::Left));
        is_settled.then_some(settlement)
    }

    /// Notes a graph that the host runs without a plan: it has no ledger, or the same claims.
    pub fn skip_plan(&mut self, owners: Arc<Owners>) {
        self.owners = owners;
    }

    /// Whether the last plan was made under other conditions.
    pub fn needs_plan(&self, conditions: &Conditions) -> bool {
        self.is_plan_outdated || self.conditions.as_ref() != Some(conditions)
    }

    /// Asks for a new plan, which also repeats a failed write.
    pub fn plan_again(&mut self) {
        self.is_plan_outdated = true;
    }

    /// Whether [`Event::AtRest`] has any effect.
    pub fn awaits_rest(&self) -> bool {
        self.may_lift_lockout
    }

    /// Whether the running graph has undos.
    pub fn has_steps(&self) -> bool {
        self.arranged_at.is_some()
    }

    /// Whether a resource has left, and the host is not certain enough to undo it.
    pub fn is_undecided(&self) -> bool {
        self.is_undecided
    }

    /// How many resources have a held undo.
    pub fn held(&self) -> usize {
        self.held
    }

    /// Whether any undo runs, waits or is held.
    pub fn has_work(&self) -> bool {
        self.has_steps() || self.is_undecided || self.held > 0
    }

    /// Why the ledger cannot be written.
    pub fn save_error(&self) -> Option<&str> {
        self.save_error.as_deref()
    }

    fn history(&self) -> Option<&History> {
        self.conditions.as_ref().map(|conditions| &*conditions.history)
    }

    fn take_graph(&mut self, inputs: Inputs) {
        self.progress.take_graph(&self.owners.graph, &inputs.owners.graph);
        self.may_lift_lockout = true;
        self.has_run_all = false;
        self.take_inputs(inputs);
    }

    fn take_inputs(&mut self, Inputs { owners, conditions }: Inputs) {
        self.examined.clear();
        self.unrecorded = unrecorded(&self.owners, &owners, conditions.history.running.is_some());
        self.has_run_all &= self.unrecorded.is_empty();
        self.owners = owners;
        self.conditions = Some(conditions);
        self.is_plan_outdated = false;
    }

    fn save(&mut self, revision: Revision, then: AfterSave) -> Effect {
        self.after_save = then;
        Effect::Save(revision)
    }

    fn plan(&mut self, ledger: View<'_>, site: &dyn SiteQueries) -> Vec<Effect> {
        let Some(conditions) = &self.conditions else { return Vec::new() };
        let plain = Some(self.plain.search(&self.owners));
        let mut plan = plan(ledger.entries, ledger.basis, &self.owners, conditions, site, plain);
        self.progress.failing = ledger.basis.map(|it| it.failing.clone()).unwrap_or_default();

        let mut revision = std::mem::take(&mut plan.revision);

        let known = self.examined.len();
        for entry in &revision.changed {
            if confirmation::needs_dry_run(entry, &ledger.entries[&entry.n], &conditions.history) {
                self.examined.entry(entry.owner.resource.clone()).or_default();
            }
        }
        if self.examined.len() > known {
            // What an undo does can depend on the others, but a rollback does not wait for that.
            let is_examined = |entry: &Entry| self.examined.contains_key(&entry.owner.resource);
            revision.changed.retain(|it| it.is_waiting() && (!it.in_rollback || is_examined(it)));
            return vec![Effect::Examine(revision.changed)];
        }
        let risks = std::mem::take(&mut self.examined);
        confirmation::hold_unconfirmed(&mut revision.changed, &risks, &conditions.history);

        let is_due_again = |new: &Entry| {
            new.is_due() && matches!(ledger.entries[&new.n].fate, Fate::Left | Fate::Held(_))
        };
        self.repeats_steps |= self.has_steps() && revision.changed.iter().any(is_due_again);
        let mut effects = reports(ledger.entries, &revision);
        effects.push(self.save(revision, AfterSave::Run(Box::new(plan))));
        effects
    }

    fn run(&mut self, ledger: View<'_>, plan: &Plan) -> Vec<Effect> {
        self.is_undecided = plan.is_undecided;
        self.held = holds(ledger.entries.values()).len();
        let arrangement = self.arrange(ledger, plan);
        self.arranged_at = arrangement.is_some().then_some(ledger.change_count);

        // A successor may have been rejected while the undo of the old object was not due yet.
        let successors = arrangement.as_ref().map(Arrangement::successors).unwrap_or_default();
        let mut retry = &successors - &self.successors;
        if std::mem::take(&mut self.repeats_steps) {
            let all = arrangement.iter().flat_map(|it| it.graph.vertices.keys());
            retry.extend(all.filter(|id| id.kind() == UNDO).chain(&successors).cloned());
        }
        self.successors = successors;

        let mut effects = vec![Effect::Run(arrangement)];
        if !self.unrecorded.is_empty() {
            effects.push(Effect::Record(std::mem::take(&mut self.unrecorded)));
        }
        if !retry.is_empty() {
            effects.push(Effect::Retry(retry));
        }
        effects
    }

    fn arrange(&mut self, ledger: View<'_>, plan: &Plan) -> Option<Arrangement> {
        let conditions = self.conditions.as_ref()?;
        let certainty =
            if self.save_error.is_some() { Certainty::None } else { conditions.certainty() };
        let entries = ledger.entries;
        let due = Vec::from_iter(entries.values().filter(|entry| certainty.admits(entry)));
        let held = plan.held.iter().filter_map(|n| entries.get(n));
        let held = Vec::from_iter(held.filter(|entry| entry.is_link()));
        if due.is_empty() && held.is_empty() {
            return None;
        }

        self.progress.returns.clone_from(ledger.returns);
        self.progress.find_new(&self.owners.graph, entries);
        let work = Work {
            owners: &self.owners,
            history: &conditions.history,
            progress: &self.progress,
            entries,
            due: &due,
            held: &held,
            clashing: &plan.clashing,
        };
        Some(arrange(&work, ledger.for_steps))
    }

    /// Notes what has failed, and clears away the finished steps.
    fn take_results(&mut self, ledger: View<'_>, results: RunResults) -> Vec<Effect> {
        self.has_run_all = results.is_success();
        let before = self.has_steps().then(|| self.progress.clone());
        let basis = self.note_failures(ledger.basis, &results);
        let mut revision = Revision::default();
        if self.has_steps() {
            revision = revisions::finished(ledger.entries, &results, self.history());
        }
        revision.basis = basis;
        self.progress.settle(&self.owners.graph, results.failed, results.blocked);

        // A step can wait for days. The repairs in that time must not cost a plan each.
        let has_moved_on = before.is_some_and(|before| before != self.progress)
            || self.arranged_at.is_some_and(|change_count| change_count != ledger.change_count);
        if has_moved_on || !revision.ended.is_empty() || !revision.changed.is_empty() {
            vec![self.save(revision, AfterSave::Plan)]
        } else if revision.basis.is_some() {
            vec![self.save(revision, AfterSave::Nothing)]
        } else {
            Vec::new()
        }
    }

    /// Returns a new basis if the failures that delay no later undo have changed.
    fn note_failures(&mut self, basis: Option<&Basis>, results: &RunResults) -> Option<Basis> {
        let bad = results.failed.iter().chain(&results.blocked);
        let mut failing =
            failing(bad.filter_map(|id| Some(&**self.owners.graph.vertices.get(id)?)));
        // A failure that an undo waits for, or may come to wait for, does not grow old.
        if self.has_steps() || self.is_undecided {
            failing.retain(|id, digest| self.progress.failing.get(id) == Some(digest));
        }
        if failing == self.progress.failing {
            return None;
        }
        self.progress.failing.clone_from(&failing);
        Some(Basis { failing, ..basis?.clone() })
    }

    fn retry_lockouts(&mut self, entries: &Entries) -> Vec<Effect> {
        if !std::mem::take(&mut self.may_lift_lockout) || self.held == 0 {
            return Vec::new();
        }
        let revision = revisions::retry_lockouts(entries);
        if revision.changed.is_empty() {
            return Vec::new();
        }
        vec![self.save(revision, AfterSave::Plan)]
    }

    fn forget(&mut self, entries: &Entries, shown: &[u64]) -> Vec<Effect> {
        let mut revision = Revision::default();
        let mut resources = BTreeSet::new();
        let mut effects = Vec::new();
        for entry in shown.iter().filter_map(|n| entries.get(n)).filter(|it| it.is_waiting()) {
            revision.ended.push(entry.n);
            if resources.insert(&entry.owner.resource) {
                effects.push(report(
                    &entry.owner.resource,
                    UndoVerdict::Kept,
                    "`quorate undo --forget`",
                ));
            }
        }
        effects.push(self.save_decision(revision));
        effects
    }

    fn save_decision(&mut self, revision: Revision) -> Effect {
        self.repeats_steps = true;
        self.progress.blocked.clear();
        self.save(revision, AfterSave::Plan)
    }
}

/// All that decides about a ledger in which no undo waits. The other conditions matter only to an
/// entry that has just lost its claim.
fn settlement_for(owners: &Owners, conditions: &Conditions) -> Settlement {
    let History { running, rolled_back, failed, abandoned, is_fallback, .. } = &*conditions.history;
    let mut hasher = DefaultHasher::new();
    (running, rolled_back, failed, abandoned, is_fallback).hash(&mut hasher);
    conditions.deselections.hash(&mut hasher);
    owners.hash_for_plan(&mut hasher);
    Settlement { basis: conditions.basis(&owners.graph.name, None), inputs: hasher.finish() }
}

/// Those of the running resources that have entries, but no place in the next graph.
fn leaving(mut running: Vec<ResourceId>, next: &Owners, entries: &Entries) -> Vec<ResourceId> {
    running.retain(|id| id.kind() != UNDO && !next.graph.vertices.contains_key(id));
    if !running.is_empty() {
        let managed = entries.values().filter(|entry| entry.fate == Fate::Managed);
        let owners: BTreeSet<_> = managed.map(|entry| entry.owner.id()).collect();
        running.retain(|id| owners.contains(id));
    }
    running
}

/// The unchanged resources that write to the ledger from now on.
fn unrecorded(old: &Owners, new: &Owners, is_deployed: bool) -> BTreeSet<ResourceId> {
    let mut all = BTreeSet::new();
    if old.policy == new.policy {
        return all;
    }
    for (id, vertex) in &old.graph.vertices {
        if !old.records(vertex, is_deployed)
            && new.records(vertex, is_deployed)
            && new.graph.vertices.get(id) == Some(vertex)
            && kind::find(id.kind()).is_some_and(|kind| kind.checks_first && kind.undo.is_some())
        {
            all.insert(id.clone());
        }
    }
    all
}

fn report(resource: &str, verdict: UndoVerdict, text: &str) -> Effect {
    Effect::Report(UndoReport { resource: resource.to_owned(), verdict, text: text.to_owned() })
}

/// Reports the new holds of a revision, and the content that stays.
fn reports(entries: &Entries, revision: &Revision) -> Vec<Effect> {
    let mut effects = Vec::new();
    for (resource, hold) in holds(&revision.changed) {
        effects.push(report(resource, UndoVerdict::Held, &hold.to_string()));
    }
    for new in revision.changed.iter().filter(|entry| entry.released) {
        let old = &entries[&new.n];
        if !old.released && old.owner.gone {
            let text = "its content stays, because a resource still needs the file";
            effects.push(report(&old.owner.resource, UndoVerdict::Kept, text));
        }
    }
    effects
}

#[cfg(test)]
mod tests;
