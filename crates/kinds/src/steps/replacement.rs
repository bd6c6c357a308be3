//! Runs a resource that may need the place of old objects. If it fails, they come back.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;

use super::UndoStep;
use crate::kind::{
    self, Context, Hints, Needs, Newcomer, Outcome, PUT_BACK, Resource, UndoJob, Watch,
};
use crate::ledger::asides::{Aside, Asides, locked};
use crate::ledger::snapshot::{MISSING, Snapshot};
use crate::ledger::{Entry, Fate, Reason, Revision};
use crate::shared::validate::run_apart;
use quorate_base::ident::listed;
use quorate_machine::blocking::blocking;
use quorate_machine::path_lock;

/// How much content of old files the agent holds in memory, in bytes.
const ASIDE_BYTES_MAX: usize = 64 << 20;

/// How old objects stand to a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hindrance {
    /// They must be gone whenever the resource runs.
    Certain,
    /// Their kind says whether they are in the way.
    Possible,
    /// Like `Possible`, but one that has gone for another resource does not come back for this one.
    Pairwise,
    /// They have gone for a resource that waits for this one.
    Indirect,
}

/// The undos of the old objects in one place.
#[derive(Clone)]
pub struct Obstacles {
    pub hindrance: Hindrance,
    pub steps: Arc<[Arc<UndoStep>]>,
}

/// The state and the content of a path. `None` if it could not come back.
pub(super) async fn look(path: &Path) -> Option<(Snapshot, Vec<u8>)> {
    let path = path.to_owned();
    let found = blocking(move || Snapshot::of((&path).into()).map_err(|it| it.to_string())).await;
    let (snapshot, content) = found.ok()?;
    Some((snapshot, content?))
}

impl Asides {
    /// Notes that the undos of these entries have found a path like this.
    pub(super) async fn note(
        &self,
        numbers: &[u64],
        path: &Path,
        (before, content): (Snapshot, Vec<u8>),
    ) {
        let Some((after, _)) = look(path).await else { return };
        let mut paths = locked(&self.paths);
        if let Some(aside) = paths.get_mut(path).filter(|aside| aside.left == before.token()) {
            aside.left = after.token();
            aside.entries.extend(numbers);
            return;
        }
        if self.bytes.load(Ordering::Relaxed) + content.len() <= ASIDE_BYTES_MAX {
            self.bytes.fetch_add(content.len(), Ordering::Relaxed);
            let aside = Aside { before, content, left: after.token(), entries: numbers.to_vec() };
            if let Some(old) = paths.insert(path.to_owned(), aside) {
                self.bytes.fetch_sub(old.content.len(), Ordering::Relaxed);
            }
        }
    }

    fn take(&self, path: &Path) -> Option<Aside> {
        let mut paths = locked(&self.paths);
        let aside = paths.remove(path)?;
        self.bytes.fetch_sub(aside.content.len(), Ordering::Relaxed);
        Some(aside)
    }

    /// Puts a path back unless others have changed it, and returns the entries of its undos.
    async fn put_back(&self, path: &Path) -> Result<Vec<u64>, String> {
        let Some(aside) = self.take(path) else { return Ok(Vec::new()) };
        let path = path.to_owned();
        blocking(move || {
            let restore = || -> std::io::Result<Vec<u64>> {
                let (now, _) = Snapshot::of((&path).into())?;
                let is_bare = matches!(now, Snapshot::Directory { empty: true, .. });
                if now.token() != aside.left && !(is_bare && aside.left == MISSING) {
                    return Ok(Vec::new());
                }
                aside.before.restore((&path).into(), &aside.content, None)?;
                Ok(aside.entries)
            };
            path_lock::alone(&path, restore)
                .map_err(|it| quorate_machine::atomic_write::explain(&path, &it))
        })
        .await
    }
}

/// A resource with the old objects that may be in its way.
pub struct Replacement {
    pub resource: Arc<dyn Resource>,
    pub newcomer: Newcomer,
    pub obstacles: Vec<Obstacles>,
}

impl std::fmt::Debug for Replacement {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Replacement").field(&self.newcomer.id).finish()
    }
}

impl Replacement {
    fn steps(&self) -> impl Iterator<Item = &Arc<UndoStep>> {
        self.obstacles.iter().flat_map(|obstacles| obstacles.steps.iter())
    }

    /// The steps whose objects are there, and in the way.
    async fn in_the_way(&self, has_failed: bool, cx: &Context) -> Vec<&UndoStep> {
        let mut found = Vec::new();
        for Obstacles { hindrance, steps } in &self.obstacles {
            for step in steps.iter() {
                for entry in step.due() {
                    let job = UndoJob { entry, cx: cx.clone(), needs: step.needs.clone() };
                    let is_in_the_way = match (hindrance, kind::find_undo(&job.entry.kind)) {
                        (Hindrance::Certain, _) => true,
                        (Hindrance::Possible | Hindrance::Pairwise, Some(undo)) => {
                            undo.is_in_the_way(&job, &self.newcomer, has_failed).await
                        }
                        _ => false,
                    };
                    if is_in_the_way {
                        found.push(&**step);
                        break;
                    }
                }
            }
        }
        found
    }

    /// Removes the old objects, and runs the resource.
    async fn run_without(&self, old: &[&UndoStep], cx: &Context) -> Result<Outcome, String> {
        for step in old {
            // The new resource is to serve the services from now on.
            let needs = Arc::new(step.needs.without_services());
            let step = UndoStep { needs, ..UndoStep::clone(step) };
            step.run(cx).await.map_err(|why| format!("{} is in the way: {why}", step.resource))?;
        }
        run_apart(self.resource.clone(), cx.clone()).await
    }

    /// Undoes what the failed run has done, because that may have taken the place.
    async fn take_back(&self, any: &UndoStep, cx: &Context) {
        let Some(recorder) = &cx.recorder else { return };
        let made = locked(&recorder.new_entries).clone();
        let step = UndoStep {
            resource: self.newcomer.id.to_string(),
            entries: made.into_iter().rev().collect(),
            needs: Arc::new(Needs::default()),
            kept: Arc::default(),
            may_return: false,
            batch: None,
            ledger: any.ledger.clone(),
        };
        let as_rollback =
            |entry| Entry { fate: Fate::Due(Reason::Rollback), may_lock_out: true, ..entry };
        let entries = Box::new(step.current().into_iter().map(as_rollback));
        if step.undo_all(entries, cx).await.error.is_none() {
            recorder.remove_new_entries();
        }
    }

    /// Brings back the objects of one step, and makes their undo due again. Returns whether there
    /// was any.
    async fn bring_back(step: &UndoStep, cx: &Context) -> Result<bool, String> {
        let ledger = &step.ledger;
        let mut done = step.current();
        done.retain(|entry| matches!(entry.fate, Fate::Done { .. }));
        // A directory comes before its files.
        done.sort_by(|left, right| left.claim.path().cmp(&right.claim.path()));

        // After a power loss, an object that has come back must still have its undo.
        let due = done.iter().map(|it| Entry { fate: Fate::Due(Reason::Gone), ..it.clone() });
        ledger.revise(|_| Revision { changed: due.collect(), ..Revision::default() })?;

        let mut back = BTreeSet::new();
        for entry in done.iter().cloned() {
            if let Some(path) = entry.claim.path() {
                back.extend(ledger.asides.put_back(path).await?);
                continue;
            }
            let Some(kind) = crate::kind::find(&entry.kind) else { continue };
            let Some(fields) = kind.undo.and_then(|undo| undo.redo(&entry)) else { continue };
            back.insert(entry.n);
            let cx = Context { refresh: false, recorder: None, ..cx.clone() };
            let job = UndoJob { entry, cx, needs: step.needs.clone() };
            job.run_with(kind, fields, PUT_BACK).await?;
        }

        for entry in done.extract_if(.., |entry| back.contains(&entry.n)) {
            *locked(&ledger.asides.returns).entry(entry.owner.resource.clone()).or_default() += 1;
        }
        ledger.revise(|_| Revision { changed: done, ..Revision::default() })?;
        Ok(!back.is_empty())
    }

    /// Goes back to the old objects, and adds the result to the error. This run has `removed` some.
    async fn give_up(&self, mut why: String, removed: &[&UndoStep], cx: &Context) -> String {
        let is_removed = |step: &UndoStep| removed.iter().any(|it| it.resource == step.resource);
        let mut gone = Vec::new();
        for Obstacles { hindrance, steps } in &self.obstacles {
            let own = steps.iter().filter(|it| *hindrance != Hindrance::Pairwise || is_removed(it));
            gone.extend(own.filter(|step| step.has_entry(Entry::is_done)));
        }
        let Some(any) = gone.first() else { return why };

        // Each further attempt would interrupt the old object again.
        cx.in_graph.forbid_retry();
        // A timeout of the new resource must not keep the old one away.
        let cx = &Context { cancel: Default::default(), ..cx.clone() };
        self.take_back(any, cx).await;

        let mut back = Vec::new();
        for step in gone.into_iter().rev() {
            match Replacement::bring_back(step, cx).await {
                Ok(true) => back.push(&step.resource),
                Ok(false) => {}
                Err(error) => why += &format!("; {} cannot come back: {error}", step.resource),
            }
        }
        if !back.is_empty() {
            why += &format!("; {} put back", listed(back.iter().take(5)));
        }
        why
    }
}

#[async_trait]
impl Resource for Replacement {
    fn watches(&self) -> Vec<Watch> {
        self.resource.watches()
    }

    fn watches_vary(&self) -> bool {
        self.resource.watches_vary()
    }

    fn hints(&self) -> Hints {
        self.resource.hints()
    }

    fn further_paths(&self) -> Vec<PathBuf> {
        self.resource.further_paths()
    }

    fn partly_managed_file(&self) -> Option<&Path> {
        self.resource.partly_managed_file()
    }

    /// Each attempt causes events, and interrupts the old object. So no event repeats a failure.
    fn observe(&self) -> Option<u64> {
        let is_pairwise = self.obstacles.iter().all(|it| it.hindrance == Hindrance::Pairwise);
        // A new source is tried before the old one goes, so its failure causes no event.
        if is_pairwise { self.resource.observe() } else { Some(0) }
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        let Some(any) = self.steps().next().filter(|_| cx.apply) else {
            return run_apart(self.resource.clone(), cx.clone()).await;
        };
        let turn = &any.ledger.asides.turn;

        let shared = turn.read().await;
        let old = self.in_the_way(false, cx).await;
        let mut result = if old.is_empty() {
            let result = self.run_without(&[], cx).await;
            drop(shared);
            result
        } else {
            drop(shared);
            let _alone = turn.write().await;
            self.run_without(&old, cx).await
        };
        if result.is_ok() {
            return result;
        }

        let _alone = turn.write().await;
        let more = self.in_the_way(true, cx).await;
        if !more.is_empty() && !cx.cancel.is_cancelled() {
            result = self.run_without(&more, cx).await;
        }
        match result {
            Ok(outcome) => Ok(outcome),
            Err(why) => Err(self.give_up(why, &[old, more].concat(), cx).await),
        }
    }
}
