//! Answers `quorate undo`, and says what an undo would do.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{record, released};
use crate::agent::event_loop::Agent;
use crate::agent::executor::RunSurroundings;
use crate::engine::Event;
use crate::graph::Graph;
use crate::ident::ResourceId;
use crate::kind::PathsInGraph;
use crate::kind::undo::{Entry, Fate, Ledger, Reason, Report, Revision, UNDO, Verdict};
use crate::questions::{Decision, WaitingUndo};
use crate::{secrets, undo};

/// Entries, and what a dry run of their undos needs.
pub(in crate::agent) struct Preview {
    pub(in crate::agent) entries: Vec<Entry>,
    pub(in crate::agent) ledger: Arc<Ledger>,
    pub(in crate::agent) graph: Arc<Graph>,
    pub(in crate::agent) around: RunSurroundings,
}

impl Preview {
    /// Starts no dry run after `limit`, because the asker would give up.
    pub(in crate::agent) async fn run(&self, limit: Duration) -> Vec<WaitingUndo> {
        let start = Instant::now();
        let graph = self.graph.clone();
        let managed = PathsInGraph::new(move || graph.managed_paths());
        let mut all = Vec::new();
        for (step, own) in undo::steps(&Vec::from_iter(&self.entries), &self.graph, &self.ledger) {
            let id = ResourceId::new(UNDO, step.resource.as_str());
            let cx = self.around.dry_context(&self.graph, &id, managed.clone());
            let held =
                super::held(own.iter().copied()).into_values().next().map(|it| it.to_string());
            let mut entries: Vec<Entry> = own.into_iter().cloned().collect();
            for entry in entries.iter_mut().filter(|it| matches!(it.fate, Fate::Held(_))) {
                entry.fate = Fate::Due(Reason::Confirmed);
            }
            let mut plan = "undo (not tried)".to_owned();
            if start.elapsed() < limit {
                plan = secrets::hide(&step.preview(entries, &cx).await).into_owned();
            }
            all.push(WaitingUndo { resource: step.resource, held, plan });
        }
        all
    }
}

impl Agent {
    /// The undos that are held, or have not succeeded yet.
    pub(in crate::agent) fn waiting_undos(&self) -> Preview {
        let ledger = self.executor.safeguards.ledger.clone();
        Preview {
            entries: ledger.with(|all| all.values().filter(|it| waits(it)).cloned().collect()),
            ledger,
            graph: self.base_graph().clone(),
            around: self.executor.surroundings.clone(),
        }
    }

    /// Carries out a decision about the entries that the operator gets to see.
    pub(in crate::agent) async fn decide_undos(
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
        self.run_with_undos(self.base_graph().clone()).await;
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

fn waits(entry: &Entry) -> bool {
    matches!(entry.fate, Fate::Held(_) | Fate::Due(_))
}
