//! Replaces old lines or settings by a new one in a single write.
//!
//! `validate` may reject a file with both values, and also a file with neither. So the run of the
//! new edit undoes the old ones in memory, and plans its own change on the result. The command
//! judges only the final content, and a rejection leaves the file and the ledger as they were.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;

use super::UndoStep;
use super::effects::Effects;
use super::step::synced;
use crate::kind;
use crate::kind::file_edit::{EditPlan, Swapped};
use crate::kind::{
    Context, Hints, OldEdits, Outcome, Resource, Reverted, UndoEffect, UndoJob, Watch,
};
use crate::ledger::Entry;
use crate::shared::access::lockout::{Loss, ONE_AT_A_TIME};
use crate::shared::lines;
use crate::shared::validate::run_apart;

/// How many possible predecessors an edit tries one by one. Each attempt runs `validate`.
const SINGLE_ATTEMPTS_MAX: usize = 8;

/// The undos of the old edits whose place a new one may take.
#[derive(Clone, Default)]
pub struct Predecessors {
    /// The earlier declaration of the same resource.
    pub certain: Option<Arc<UndoStep>>,
    /// The edits whose names have left the site. The new one may be any of them under a new name.
    pub possible: Arc<[Arc<UndoStep>]>,
    /// Whether no other edit of the file has a new name.
    pub is_sole_heir: bool,
}

struct OldEdit {
    step: Arc<UndoStep>,
    job: UndoJob,
    is_certain: bool,
}

/// What one attempt of a [`Swap`] takes out of the file.
struct SwapAttempt {
    /// The newest first.
    all: Arc<[OldEdit]>,
    /// The positions of the possible predecessors that this attempt treats as certain.
    chosen: Vec<usize>,
    /// The effects of the last plan, by position.
    effects: Mutex<Vec<(usize, UndoEffect)>>,
    /// Whether the undos of the last plan put lines back, and the new edit replaces them all.
    hides_originals: AtomicBool,
}

impl Swapped {
    /// Whether the undos put lines back, of which the new edit leaves none.
    fn hides_originals(&self, present: &[u8]) -> bool {
        let mut returning = BTreeSet::from_iter(lines::of(&self.cleared));
        for line in lines::of(present) {
            returning.remove(line);
        }
        let staying = lines::of(self.content());
        !returning.is_empty() && !staying.iter().any(|line| returning.contains(line))
    }
}

/// `None` for a damaged entry, whose own step reports that.
fn reverted(job: &UndoJob, text: &[u8]) -> Option<Reverted> {
    kind::find_undo(&job.entry.kind)?.in_text()?(job, text).ok()
}

/// Whether the new edit would overwrite the old one, or would turn out differently without it.
fn overlaps(job: &UndoJob, text: &[u8], plan: &dyn Fn(&[u8]) -> EditPlan) -> bool {
    let undo = |text: &[u8]| Some(reverted(job, text)?.ok()?.0);
    let edit = |text: Vec<u8>| plan(&text).ok().flatten().map_or(text, |edit| edit.content);
    undo(&edit(text.to_vec())) != undo(text).map(edit)
}

impl SwapAttempt {
    fn new(all: Arc<[OldEdit]>, chosen: Vec<usize>) -> Arc<SwapAttempt> {
        let (effects, hides_originals) = Default::default();
        Arc::new(SwapAttempt { all, chosen, effects, hides_originals })
    }

    fn effects(&self) -> MutexGuard<'_, Vec<(usize, UndoEffect)>> {
        self.effects.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes the undos in the ledger, now that the file is written.
    async fn settle(&self, cx: &Context) -> Result<(), String> {
        let effects = std::mem::take(&mut *self.effects());
        for (at, effect) in effects {
            let OldEdit { step, job, .. } = &self.all[at];
            let mut all = Effects::default();
            step.note(&job.entry, Ok(effect), &mut all);
            let all = synced(all).await;
            let verdicts = all.verdicts();
            all.error.map_or(Ok(()), Err)?;
            step.settle(all.fates, verdicts, cx).await?;
        }
        Ok(())
    }
}

impl OldEdits for SwapAttempt {
    fn plan(
        &self,
        path: &Path,
        present: &[u8],
        plan: &dyn Fn(&[u8]) -> EditPlan,
    ) -> Result<Swapped, String> {
        let mut effects = self.effects();
        effects.clear();
        let mut cleared = present.to_vec();
        for (at, OldEdit { job, is_certain, .. }) in self.all.iter().enumerate() {
            if !is_certain && !self.chosen.contains(&at) && !overlaps(job, &cleared, plan) {
                continue;
            }
            match reverted(job, &cleared) {
                Some(Ok((content, verb))) => {
                    cleared = content;
                    effects.push((at, UndoEffect::Undone(verb)));
                }
                Some(Err(effect)) => effects.push((at, effect)),
                None => {}
            }
        }
        let swapped = Swapped { edit: plan(&cleared)?, cleared };
        self.hides_originals.store(swapped.hides_originals(present), Ordering::Relaxed);

        let mut locks_out = false;
        for (at, effect) in effects.iter_mut().filter(|it| matches!(it.1, UndoEffect::Undone(_))) {
            locks_out |= self.all[*at].job.locks_out(Loss::Content(path, swapped.content()))?;
            if swapped.content() == present {
                *effect = UndoEffect::Nothing;
            }
        }
        if locks_out {
            // The old edits stay for their own steps, which hold them.
            effects.clear();
            return Ok(Swapped { edit: plan(present)?, cleared: present.to_vec() });
        }
        Ok(swapped)
    }
}

impl UndoStep {
    /// Whether a new edit takes the place of these entries, so that no older state returns.
    pub async fn is_redone_by(&self, entries: &[Entry], new: &dyn Resource, cx: &Context) -> bool {
        let mut all = Vec::new();
        for entry in entries.iter().filter(|entry| !entry.claim.aspect.is_frame()) {
            if !entry.claim.aspect.is_edit() || entry.claim.path() != new.partly_managed_file() {
                return false;
            }
            let job = UndoJob { entry: entry.clone(), cx: cx.clone(), needs: self.needs.clone() };
            all.push(OldEdit { step: Arc::new(self.clone()), job, is_certain: true });
        }

        let old = SwapAttempt::new(all.into(), Vec::new());
        let dry = Context { apply: false, replaces: Some(old.clone()), ..cx.clone() };
        let Ok(outcome) = new.run(&dry).await else { return false };
        // Without effects, the run has left the old edits out of its plan.
        !old.effects().is_empty()
            && (outcome == Outcome::Unchanged || old.hides_originals.load(Ordering::Relaxed))
    }
}

/// Which of the possible predecessors each attempt takes out. They may belong to another heir, and
/// must stay if that one is rejected. So only a sole heir starts with all of them.
fn attempts(possible: Vec<usize>, is_sole_heir: bool) -> Vec<Vec<usize>> {
    let mut all = vec![Vec::new()];
    all.extend(possible.iter().take(SINGLE_ATTEMPTS_MAX).map(|at| vec![*at]));
    if possible.len() > 1 {
        all.push(possible);
    }
    if is_sole_heir {
        all.rotate_right(1);
    }
    all
}

/// A line or a setting with the old edits that it replaces.
pub struct Swap {
    pub resource: Arc<dyn Resource>,
    pub predecessors: Predecessors,
}

impl std::fmt::Debug for Swap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Swap")
    }
}

impl Swap {
    fn old_edits(&self, cx: &Context) -> Arc<[OldEdit]> {
        let Predecessors { certain, possible, .. } = &self.predecessors;
        let mut all = Vec::new();
        for (at, step) in certain.iter().chain(possible.iter()).enumerate() {
            for entry in step.due() {
                if entry.claim.aspect.is_edit()
                    && entry.claim.path() == self.resource.partly_managed_file()
                {
                    let job = UndoJob { entry, cx: cx.clone(), needs: step.needs.clone() };
                    all.push(OldEdit {
                        step: step.clone(),
                        job,
                        is_certain: at == 0 && certain.is_some(),
                    });
                }
            }
        }
        all.sort_by_key(|old| Reverse(old.job.entry.n));
        all.into()
    }
}

#[async_trait]
impl Resource for Swap {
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

    fn observe(&self) -> Option<u64> {
        self.resource.observe()
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        let all = self.old_edits(cx);
        if all.is_empty() || !cx.apply {
            return run_apart(self.resource.clone(), cx.clone()).await;
        }
        let mut _turn = None;
        if kind::profile_of(&all[0].job.entry).concerns_access {
            _turn = Some(ONE_AT_A_TIME.lock().await);
        }
        for old in all.iter() {
            old.step.prepare_change(cx).await?;
        }

        // The new edits run in their written order, so the oldest predecessor is the likeliest.
        let possible: Vec<_> = (0..all.len()).rev().filter(|at| !all[*at].is_certain).collect();
        let mut error = String::new();
        for chosen in attempts(possible.clone(), self.predecessors.is_sole_heir) {
            let old = SwapAttempt::new(all.clone(), chosen);
            let attempt = Context { replaces: Some(old.clone()), ..cx.clone() };
            match run_apart(self.resource.clone(), attempt).await {
                Ok(outcome) => return old.settle(cx).await.map(|()| outcome),
                Err(why) if cx.cancel.is_cancelled() => return Err(why),
                // The other attempts may have failed only because of an old edit.
                Err(why) if old.chosen == possible => error = why,
                Err(_) => {}
            }
        }
        Err(error)
    }
}
