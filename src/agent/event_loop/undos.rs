//! Runs each new graph with the undos that are due, and carries out `quorate undo`.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Agent;
use crate::agent::executor::Executor;
use crate::agent::undo::requests::Preview;
use crate::agent::undo::{Seen, held, in_source, originals, owners, record, released};
use quorate_base::facts::Facts;
use quorate_base::ident::ResourceId;
use quorate_exchange::questions::Decision;
use quorate_resources::engine::{Event, State};
use quorate_resources::graph::Graph;
use quorate_resources::kind;
use quorate_resources::kind::ledger::{
    Basis, Deploy, Entries, Entry, Fate, Hold, Owner, Part, Reason, Report, Revision, UNDO, Verdict,
};
use quorate_resources::undo::{self, Arrangement, Certainty, Coverage, Plan, Situation, Work};
use quorate_site::expand::{Host, Memo};
use quorate_template::matching::ThisHost;

impl Agent {
    /// The running graph without its undos.
    pub(super) fn base_graph(&self) -> &Arc<Graph> {
        &self.executor.safeguards.owners.graph
    }

    fn uses_ledger(&self) -> bool {
        let has_terms =
            self.desired.source().undo_policy().is_some_and(|it| !it.resources.is_empty());
        let has_entries = || self.executor.safeguards.ledger.with(|entries| !entries.is_empty());
        !self.settings.noop && (has_terms || self.undos.message().is_some() || has_entries())
    }

    /// The resources that still run, although they have left the graph that the engine gets next.
    fn leaving_runs(&self) -> Vec<ResourceId> {
        let running = self.executor.engine.running().map(|vertex| &vertex.resource);
        let mut left =
            Vec::from_iter(running.filter(|id| !self.base_graph().vertices.contains_key(id)));
        self.executor.safeguards.ledger.with(|entries| {
            let is_managed = |id: &ResourceId| {
                entries.values().any(|it| it.fate == Fate::Managed && it.owner.id() == *id)
            };
            left.retain(|id| id.kind() != UNDO && is_managed(id));
        });
        left.into_iter().cloned().collect()
    }

    /// `leaving` adds to the runs of earlier graphs.
    fn look(&self, leaving: Vec<ResourceId>) -> Seen {
        let source = self.desired.source();
        let running: BTreeSet<_> =
            self.executor.engine.old_runs().cloned().chain(leaving).collect();
        let running = Vec::from_iter(running);
        let certainty = match () {
            () if !source.is_whole() || source.stale().next().is_some() => Certainty::None,
            () if self.pause.ends.is_some() => Certainty::None,
            () if self.desired.error().is_some() || !self.desired.is_whole() => Certainty::Rollback,
            () if !running.is_empty() => Certainty::Rollback,
            () => Certainty::Full,
        };
        Seen {
            site: source.digest(),
            history: source.history.clone(),
            certainty,
            running,
            labels: self.desired.inputs().me.labels.clone(),
            facts: source.facts(),
        }
    }

    /// The resources that the site declares with the labels and facts of `last`, but not with those
    /// of `now`. `None` if the site cannot be expanded with both.
    fn deselected(&self, last: &Basis, now: &Basis) -> Option<BTreeSet<String>> {
        let differs = (&last.labels, &last.facts) != (&now.labels, &now.facts);
        let site = self.desired.source().site.as_ref();
        let Some(site) = site.filter(|_| differs && last.site != now.site) else {
            return Some(BTreeSet::new());
        };
        let [old, new] = [last, now].map(|basis| {
            let me = &ThisHost { labels: basis.labels.clone(), ..self.desired.inputs().me.clone() };
            let host = Host { me, facts: &Facts::from_json(&basis.facts), private: None };
            site.source.for_host(host, &mut Memo::default()).program
        });
        let (old, new) = old.zip(new)?;
        let left = Coverage::of_program(&new).left_of(&old);
        Some(left.into_iter().map(|spec| spec.id.to_string()).collect())
    }

    /// Why a resource may have left since the graph of `last`, apart from a change of the site.
    /// `inputs_count` says that the site has changed too, but does not explain all.
    fn doubt(&self, last: &Basis, now: &Basis, seen: &Seen, inputs_count: bool) -> Option<Hold> {
        if self.deploys.is_some() && seen.history.has_lost(last.deploy.as_ref()) {
            return Some(Hold::LostDeploy);
        }
        // The package starts an agent with such a file, also on the state of `quorate apply`.
        let program = self.desired.program();
        let is_empty = program.resources.is_empty() && program.collect.is_empty();
        if is_empty && self.deploys.is_none() && self.desired.source().site.is_none() {
            return Some(Hold::EmptyFile);
        }
        let cause = if last.labels == now.labels { Hold::Input } else { Hold::Label };
        (last.site == now.site || inputs_count).then_some(cause)
    }

    fn revise_ledger(&mut self, decide: impl FnOnce(&Entries) -> Revision) {
        let Executor { safeguards, copies, .. } = &mut self.executor;
        let revised = safeguards.ledger.revise(|entries| {
            let mut revision = decide(entries);
            originals::keep(&mut revision.ended, entries, copies, &self.state_dir);
            revision
        });
        let trouble = revised.err().map(String::from);
        if let Some(why) = trouble.as_ref().filter(|_| self.undos.trouble.is_none()) {
            tracing::error!("nothing is undone: {why}");
        }
        self.undos.trouble = trouble;
        self.undos.plan_again();
    }

    /// Gives each entry its fate, and returns the graph with the steps.
    fn plan_undos(&mut self) -> Arc<Graph> {
        let owners = self.executor.safeguards.owners.clone();
        let ledger = self.executor.safeguards.ledger.clone();
        let seen = self.look(self.leaving_runs());
        let Seen { history, certainty, running, .. } = &seen;
        let last = ledger.basis();
        let now = Basis {
            site: seen.site.to_string(),
            deploy: history.running.clone(),
            labels: seen.labels.clone(),
            facts: seen.facts.to_json(),
            failing: last.as_ref().map(|last| last.failing.clone()).unwrap_or_default(),
        };
        self.undos.progress.failing.clone_from(&now.failing);
        let deselected = self.deselected(last.as_ref().unwrap_or(&now), &now);
        let inputs_count = deselected.as_ref().is_none_or(|left| !left.is_empty());
        let situation = Situation {
            owners: &owners,
            history,
            certainty: *certainty,
            doubt: self.doubt(last.as_ref().unwrap_or(&now), &now, &seen, inputs_count),
            deselected: &deselected.unwrap_or_default(),
            running,
            in_source: &in_source(self.state_dir.clone()),
        };
        let basis = (last.is_none() || *certainty == Certainty::Full).then_some(now);
        let (mut is_undecided, mut waiting, mut clashing) = (false, Vec::new(), BTreeSet::new());
        self.revise_ledger(|entries| {
            let revision;
            Plan { revision, is_undecided, held: waiting, clashing } =
                undo::plan(entries, &situation);
            for (resource, hold) in held(&revision.changed) {
                record(Report {
                    resource: resource.to_owned(),
                    verdict: Verdict::Held,
                    text: hold.to_string(),
                });
            }
            let released =
                revision.changed.iter().filter(|entry| entry.released).map(|it| &entries[&it.n]);
            for old in released.filter(|old| !old.released && old.owner.gone) {
                let text = "its content stays, because a resource still needs the file".to_owned();
                record(Report {
                    resource: old.owner.resource.clone(),
                    verdict: Verdict::Kept,
                    text,
                });
            }
            Revision { basis, ..revision }
        });
        let undos = &mut self.undos;
        let certainty = if undos.trouble.is_some() { Certainty::None } else { *certainty };
        let history = history.clone();
        undos.seen = Some(seen);
        undos.is_undecided = is_undecided;
        undos.progress.returns = ledger.asides.returns();
        let arrangement = ledger.with(|entries| {
            undos.held = held(entries.values()).len();
            let due: Vec<&Entry> =
                entries.values().filter(|it| certainty.admits(it.fate)).collect();
            let held = waiting.iter().filter_map(|n| entries.get(n));
            let held: Vec<&Entry> = held.filter(|entry| entry.is_link()).collect();
            if due.is_empty() && held.is_empty() {
                return None;
            }
            undos.progress.find_new(&owners.graph, entries);
            let progress = &undos.progress;
            let work = Work {
                owners: &owners,
                history: &history,
                progress,
                entries,
                due: &due,
                held: &held,
                clashing: &clashing,
            };
            Some(undo::arrange(&work, &ledger))
        });
        let Some(Arrangement { graph, replacements }) = arrangement else {
            ledger.asides.clear();
            return owners.graph.clone();
        };
        self.executor.safeguards.replacements = replacements;
        Arc::new(graph)
    }

    /// Whether the last plan of the undos also holds for a graph in which only these collected
    /// resources differ. A plan takes a look at the whole ledger.
    pub(super) fn spares_undos(&self, new: &Graph, changed: &[ResourceId]) -> bool {
        let old = self.base_graph();
        let claims = |graph: &Graph, id: &ResourceId| {
            Some(kind::ledger::of(id.kind())?.claims(id, &graph.vertices.get(id)?.fields))
        };
        Arc::ptr_eq(old, &self.executor.running.graph)
            && self.undos.held == 0
            && !self.undos.is_undecided
            && changed.iter().all(|id| claims(old, id) == claims(new, id))
    }

    /// Runs a graph that [spares the undos](Self::spares_undos).
    pub(super) async fn run_without_undos(&mut self, graph: Arc<Graph>) {
        let safeguards = &mut self.executor.safeguards;
        safeguards.owners = Arc::new(safeguards.owners.with_same_edges(graph.clone()));
        safeguards.collects_secrets |= !self.executor.opened_exports.is_empty();
        self.executor.notes.set_private_files(self.desired.source().private_files(&graph));
        self.executor.run_graph(graph).await;
    }

    /// Runs a graph, together with the undos that are due. With `has_same_ids`, the graph has the
    /// same resources as the last one.
    pub(super) async fn run_with_undos(&mut self, base: Arc<Graph>, has_same_ids: bool) {
        let source = self.desired.source();
        let new = Arc::new(owners(base.clone(), source));
        let safeguards = &mut self.executor.safeguards;
        let old = std::mem::replace(&mut safeguards.owners, new.clone());
        safeguards.take_history(&source.history);
        safeguards.collects_secrets = !self.executor.opened_exports.is_empty()
            || source.secret_holders().is_some_and(|it| it.has_rule);
        safeguards.replacements.clear();
        let is_deployed = safeguards.deploy.is_some();
        let is_new = !Arc::ptr_eq(&old.graph, &base) || self.executor.running.generation == 0;
        let mut graph = base;
        if self.uses_ledger() {
            if is_new {
                let is_changed =
                    |id: &&ResourceId| old.graph.vertices.get(id) != graph.vertices.get(id);
                let progress = &mut self.undos.progress;
                progress.changed.extend(graph.vertices.keys().filter(is_changed).cloned());
                progress.failed.clear();
                progress.blocked.clear();
                self.undos.may_lift_lockout = true;
            }
            graph = self.plan_undos();
        }
        let running = &self.executor.running.graph;
        if is_new || graph != *running {
            let has_steps = !Arc::ptr_eq(&old.graph, running) || !Arc::ptr_eq(&new.graph, &graph);
            if has_steps || !has_same_ids {
                self.executor.pass_on_refreshes(&graph);
            }
            self.executor.notes.set_private_files(self.desired.source().private_files(&graph));
            self.executor.run_graph(graph).await;
        }
        // A resource that is applied already must run once more to enter the ledger.
        if !new.policy.resources.is_empty()
            && !Arc::ptr_eq(&old.policy, &new.policy)
            && !old.graph.vertices.is_empty()
        {
            let enters = |it: &quorate_resources::graph::Vertex| {
                old.graph
                    .vertices
                    .get(&it.id)
                    .is_some_and(|same| **same == *it && !old.records(same, is_deployed))
                    && new.records(it, is_deployed)
                    && kind::find(it.id.kind())
                        .is_some_and(|kind| kind.checks_first && kind.undo.is_some())
            };
            self.executor.touch_all(enters).await;
        }
    }

    async fn update_undos(&mut self) {
        self.run_with_undos(self.base_graph().clone(), true).await;
    }

    /// Plans again if anything but the graph has changed, and clears away the finished steps.
    pub(super) async fn review_undos(&mut self) {
        let has_steps = !Arc::ptr_eq(self.base_graph(), &self.executor.running.graph);
        let had_terms = !self.executor.safeguards.owners.policy.resources.is_empty();
        if self.executor.running.generation == 0
            || self.settings.noop
            || !(has_steps || had_terms || self.uses_ledger())
        {
            return;
        }
        self.executor.safeguards.ledger.take_reports().into_iter().for_each(record);
        if !self.shutdown.is_running() {
            return;
        }
        if self.undos.seen.as_ref() != Some(&self.look(Vec::new())) {
            self.update_undos().await;
        }
        if !self.executor.engine.is_quiescent() || self.pause.ends.is_some() {
            return;
        }
        let moment = (self.executor.counters.runs(), self.executor.running.generation);
        if std::mem::replace(&mut self.undos.settled_at, moment) != moment {
            self.take_results();
            if !Arc::ptr_eq(self.base_graph(), &self.executor.running.graph) {
                let ledger = self.executor.safeguards.ledger.clone();
                let deploy = self.executor.safeguards.deploy.as_ref();
                let sweep = ledger.with(|entries| Revision {
                    changed: heirs(entries, &self.undos.lifted, deploy),
                    ..swept(entries, &self.executor)
                });
                self.revise_ledger(|_| sweep);
                self.update_undos().await;
            }
        }
        if self.executor.engine.is_quiescent()
            && std::mem::take(&mut self.undos.may_lift_lockout)
            && self.undos.held > 0
        {
            let is_lockout = |entry: &Entry| entry.fate == Fate::Held(Hold::Lockout);
            let ledger = &self.executor.safeguards.ledger;
            let lifted = ledger.with(|all| released(all.values(), Reason::Gone, is_lockout));
            self.undos.lifted = lifted.changed.iter().map(|entry| entry.n).collect();
            self.revise_ledger(|_| lifted);
            self.update_undos().await;
        }
    }

    /// Clears away the finished steps when the agent ends. One of them may have caused the end, by
    /// a refresh that restarts the agent or the host, and the next agent must not repeat that.
    pub(super) fn end_undos(&mut self) {
        if !Arc::ptr_eq(self.base_graph(), &self.executor.running.graph) {
            let ledger = &self.executor.safeguards.ledger;
            let sweep = ledger.with(|entries| swept(entries, &self.executor));
            self.revise_ledger(|_| sweep);
        }
    }

    /// Notes what has failed, now that the engine is idle.
    fn take_results(&mut self) {
        let (mut failed, mut blocked) = (BTreeSet::new(), BTreeSet::new());
        let engine = &self.executor.engine;
        if engine.bad() > 0 {
            for view in engine.vertices() {
                match view.state {
                    State::Failed => failed.insert(view.id.resource.clone()),
                    State::Blocked => blocked.insert(view.id.resource.clone()),
                    _ => continue,
                };
            }
        }

        let base = self.base_graph();
        let bad = failed.iter().chain(&blocked).filter_map(|id| base.vertices.get(id));
        let mut failing = undo::failing(bad.map(|vertex| &**vertex));
        // A failure that an undo waits for, or may come to wait for, does not grow old.
        if !Arc::ptr_eq(base, &self.executor.running.graph) || self.undos.is_undecided {
            failing.retain(|id, digest| self.undos.progress.failing.get(id) == Some(digest));
        }
        let ledger = &self.executor.safeguards.ledger;
        if failing != self.undos.progress.failing {
            let basis = ledger.basis().map(|basis| Basis { failing: failing.clone(), ..basis });
            // The next plan reports a ledger that cannot be written.
            drop(ledger.revise(|_| Revision { basis, ..Revision::default() }));
            self.undos.progress.failing = failing;
        }
        self.undos.progress.settle(&self.executor.safeguards.owners.graph, failed, blocked);
    }

    /// The undos that are held, or have not succeeded yet.
    pub(super) fn waiting_undos(&self) -> Preview {
        let ledger = self.executor.safeguards.ledger.clone();
        Preview {
            entries: ledger.with(|all| all.values().filter(|it| waits(it)).cloned().collect()),
            ledger,
            graph: self.base_graph().clone(),
            around: self.executor.surroundings.clone(),
        }
    }

    /// Carries out a decision about the entries that the operator gets to see.
    pub(super) async fn decide_undos(
        &mut self,
        decision: Decision,
        shown: &[Entry],
    ) -> Result<(), String> {
        let mut forgotten = std::collections::BTreeSet::new();
        let blocked = std::mem::take(&mut self.undos.progress.blocked);
        self.revise_ledger(|all| {
            let entries = shown.iter().filter_map(|it| all.get(&it.n)).filter(|it| waits(it));
            if decision == Decision::Apply {
                return released(entries, Reason::Confirmed, |entry| match entry.fate {
                    Fate::Due(Reason::Gone) => {
                        blocked.contains(&ResourceId::new(UNDO, entry.owner.resource.as_str()))
                    }
                    fate => matches!(fate, Fate::Held(_)),
                });
            }
            forgotten.extend(entries.clone().map(|entry| entry.owner.resource.clone()));
            Revision { ended: entries.map(|entry| entry.n).collect(), ..Revision::default() }
        });
        for resource in forgotten {
            record(Report {
                resource,
                verdict: Verdict::Kept,
                text: "`quorate undo --forget`".into(),
            });
        }
        self.undos.held = 0;
        self.update_undos().await;
        let steps = self.executor.engine.vertices().filter(|it| it.id.resource.kind() == UNDO);
        for step in steps
            .filter(|it| it.error.is_some() || it.outcome.is_some())
            .map(|it| it.id.clone())
            .collect::<Vec<_>>()
        {
            self.feed(Event::Touched(step)).await;
        }
        self.undos.trouble.clone().map_or(Ok(()), Err)
    }
}

/// Ends the entries of the steps that have run, and whose refreshes have too.
fn swept(entries: &Entries, executor: &Executor) -> Revision {
    let owing = executor.owed_refreshes();
    let owes_refresh = |owner: &Owner| {
        let step = ResourceId::new(UNDO, owner.resource.as_str());
        !owner.notifies.is_empty() && (owing.contains(&step) || !executor.engine.was_run(&step))
    };
    let mut unfinished = BTreeSet::new();
    let mut targets = BTreeSet::new();
    for entry in entries.values() {
        let is_open = match entry.fate {
            Fate::Due(_) => true,
            Fate::Done { .. } => owes_refresh(&entry.owner),
            _ => false,
        };
        if is_open {
            unfinished.insert(&entry.owner.resource);
            targets.extend(&entry.owner.notifies);
        }
    }
    let done = entries.values().filter(|entry| {
        let resource = &entry.owner.resource;
        // The entry of a command says how to refresh it.
        let is_needed = entry.claim.aspect == Part::Result && targets.contains(resource);
        matches!(entry.fate, Fate::Done { .. }) && !unfinished.contains(resource) && !is_needed
    });
    Revision { ended: done.map(|entry| entry.n).collect(), ..Revision::default() }
}

/// Takes the new ways into the host out of their deploy, if a held one has gone for them. No
/// rollback could bring that one back, so none may bypass the guard for them.
fn heirs(entries: &Entries, lifted: &[u64], deploy: Option<&Deploy>) -> Vec<Entry> {
    let mut lifted = lifted.iter().filter_map(|n| entries.get(n));
    if deploy.is_none() || !lifted.any(|entry| matches!(entry.fate, Fate::Done { .. })) {
        return Vec::new();
    }
    let new =
        entries.values().filter(|it| it.fate == Fate::Managed && it.deploy.as_ref() == deploy);
    let ways = new.filter(|entry| entry.owner.gone && kind::ledger::profile(entry).concerns_access);
    ways.map(|entry| Entry { deploy: None, ..entry.clone() }).collect()
}

fn waits(entry: &Entry) -> bool {
    matches!(entry.fate, Fate::Held(_) | Fate::Due(_))
}
