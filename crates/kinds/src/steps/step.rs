//! The resource `undo[KIND[NAME]]`: undoes the due entries of one resource, once.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;

use super::effects::Effects;
use super::{Batch, OtherChanges, UndoForecast, replacement};
use crate::kind::{
    self, BlockingUndo, Context, InGraph, Needs, ObjectOrigin, Outcome, Resource, UndoEffect,
    UndoJob, Watch,
};
use crate::ledger::{Claim, Entry, Fate, Hold, Ledger, Part, UndoReport, UndoVerdict};
use crate::names::UNDO;
use crate::shared::access::lockout::ONE_AT_A_TIME;
use quorate_base::disk::{self, CHANGES};
use quorate_base::ident::ResourceId;
use quorate_machine::blocking::blocking;
use quorate_machine::resource_state::await_changes;

/// The field that marks the step of a resource with a secret.
pub const SECRET: &str = "(secret)";

#[derive(Clone)]
pub struct UndoStep {
    pub ledger: Arc<Ledger>,
    pub resource: String,
    /// The numbers of its entries, in the order of their undos.
    pub entries: Arc<[u64]>,
    pub needs: Arc<Needs>,
    /// Whether its paths make room for a resource, and so must be able to come back.
    pub may_return: bool,
    /// The paths of which this step or an earlier one has kept a part.
    pub kept: Arc<Mutex<BTreeSet<String>>>,
    /// Set if the step edits a file.
    pub batch: Option<Arc<Batch>>,
}

impl std::fmt::Debug for UndoStep {
    /// Omits the entries, because old values may be secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Step").field(&self.resource).finish()
    }
}

/// The parts of a file that stay if another part does. The old mode could open that one to others.
const FOLLOW_CONTENT: [Part; 4] = [Part::Existence, Part::Owner, Part::Group, Part::Mode];

const NO_ORIGINAL: &str = "the host has managed it since before it had a ledger";

const MAY_BE_HELD: &str = "its undo will be held, unless this deploy gives another way to log in";

/// The check for a lockout must still be right when a step reaches its last entry.
pub(super) static LOCKOUT_TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// The entries that a step has yet to undo.
pub(super) type Queue = Box<dyn Iterator<Item = Entry> + Send>;

impl UndoStep {
    async fn undo(&self, job: &UndoJob) -> Result<UndoEffect, String> {
        let Some(undo) = kind::find_undo(&job.entry.kind) else {
            return Ok(UndoEffect::kept("this version of quorate does not know its kind"));
        };
        let mut _turn = None;
        if undo.profile(&job.entry).concerns_access {
            _turn = Some(ONE_AT_A_TIME.lock().await);
        }
        let Some(path) = job.entry.claim.path().filter(|_| self.may_return && job.cx.apply) else {
            return undo.undo(job).await;
        };

        let before = replacement::look(path).await;
        let effect = undo.undo(job).await?;
        if let Some(before) = before.filter(|_| effect.has_changed()) {
            self.ledger.asides.note(&[job.entry.n], path, before).await;
        }
        Ok(effect)
    }

    /// The undo of an entry as a function that blocks, unless [`UndoStep::undo`] has more to do.
    fn blocking_undo(&self, entry: &Entry) -> Option<BlockingUndo> {
        let undo = kind::find_undo(&entry.kind)?;
        undo.blocking().filter(|_| !self.may_return && !undo.profile(entry).concerns_access)
    }

    /// Undoes the entries, and waits for the disk, because their fates are recorded next.
    pub(super) async fn undo_all(&self, entries: Queue, cx: &Context) -> Effects {
        let all = self.undo_each(entries, cx).await.unwrap_or_else(Effects::failed);
        if cx.apply { synced(all).await } else { all }
    }

    async fn undo_each(&self, mut entries: Queue, cx: &Context) -> Result<Effects, String> {
        let mut all = Effects::default();
        let cx = Context { refresh: false, recorder: None, ..cx.clone() };
        let mut next = entries.next();
        while let Some(entry) = next.take().filter(|_| all.error.is_none()) {
            let job = UndoJob { entry, cx: cx.clone(), needs: self.needs.clone() };
            if self.blocking_undo(&job.entry).is_some() {
                let step = self.clone();
                (next, entries, all) = blocking(move || {
                    Ok((step.undo_series(job, &mut entries, &mut all), entries, all))
                })
                .await?;
                continue;
            }

            let effect = match self.foregone_effect(&job.entry, &all) {
                Some(effect) => Ok(effect),
                None => self.undo(&job).await,
            };
            self.note(&job.entry, effect, &mut all);
            next = entries.next();
        }
        Ok(all)
    }

    /// Undoes entries on this thread, and returns the first one that needs more. This blocks.
    fn undo_series(&self, mut job: UndoJob, rest: &mut Queue, all: &mut Effects) -> Option<Entry> {
        while let Some(undo) = self.blocking_undo(&job.entry).filter(|_| all.error.is_none()) {
            let effect = match self.foregone_effect(&job.entry, all) {
                Some(effect) => Ok(effect),
                None if job.cx.cancel.is_cancelled() => Err("the undo was interrupted".to_owned()),
                None => undo(&job),
            };
            self.note(&job.entry, effect, all);
            job.entry = rest.next()?;
        }
        Some(job.entry)
    }

    fn kept(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The effect of an entry, if the earlier ones have decided it.
    fn foregone_effect(&self, entry: &Entry, earlier: &Effects) -> Option<UndoEffect> {
        if earlier.is_held {
            return Some(UndoEffect::Held);
        }
        let Claim { object, aspect } = &entry.claim;
        if FOLLOW_CONTENT.contains(aspect) && self.kept().contains(object) {
            return Some(UndoEffect::Nothing);
        }
        // The file around an edit says nothing about that edit.
        let is_own = !aspect.is_frame() || entry.is_purpose_of_owner();
        (is_own && entry.lacks_original()).then(|| UndoEffect::kept(NO_ORIGINAL))
    }

    pub(super) fn note(
        &self,
        entry: &Entry,
        effect: Result<UndoEffect, String>,
        all: &mut Effects,
    ) {
        if effect.as_ref().is_ok_and(UndoEffect::is_kept) && entry.claim.path().is_some() {
            self.kept().insert(entry.claim.object.clone());
            // The steps of the other parts may only run in a later graph, or after a restart.
            for claim in Claim::all(&entry.claim.object, FOLLOW_CONTENT) {
                if let Some(other) = self.ledger.open(&claim).filter(Entry::is_due)
                    && other.owner.resource != self.resource
                {
                    all.fates.push((other.n, Fate::Done { changed: false }));
                }
            }
        }
        match effect {
            Ok(effect) => {
                let origin = || self.origin_of(&entry.claim.object);
                if let Some(what) = kind::returning(entry, &effect, origin) {
                    all.add_return(entry, what);
                }
                all.add(entry, effect);
            }
            Err(why) => all.error = Some(why),
        }
    }

    /// Says what the undo of these entries would do, such as `delete` or `keep: not empty`.
    pub async fn preview(&self, entries: Vec<Entry>, cx: &Context) -> String {
        let cx = Context { apply: false, ..cx.clone() };
        self.undo_all(Box::new(entries.into_iter()), &cx).await.plan()
    }

    /// Says what the undo of these entries would do to the host.
    pub async fn forecast(
        &self,
        entries: Vec<Entry>,
        others: OtherChanges,
        cx: &Context,
    ) -> UndoForecast {
        let cx = Context { apply: false, ..cx.clone() };
        let command = entries.iter().find_map(|entry| entry.owner.shown_undocmd());
        let mut all = self.undo_all(Box::new(entries.clone().into_iter()), &cx).await;
        let locks_out = all.is_held;
        if locks_out {
            // The deploy may bring another way into the host, and the undo then goes ahead.
            let confirmed = |entry| Entry { may_lock_out: true, ..entry };
            all = self.undo_all(Box::new(entries.into_iter().map(confirmed)), &cx).await;
        }

        let mut forecast = all.forecast(self.resource.clone(), others != OtherChanges::Nothing);
        forecast.command = command;
        if locks_out && others == OtherChanges::MayGiveAccess {
            forecast.warnings.push(MAY_BE_HELD.to_owned());
        } else if locks_out {
            forecast.held = Some(Hold::Lockout.to_string());
        }
        forecast
    }

    /// Undoes the due entries. If one of them would lock the administrators out, all are held.
    async fn undo_or_hold(&self, cx: &Context) -> Effects {
        let may_lock_out = |entry: &Entry| {
            entry.is_due() && !entry.may_lock_out && kind::profile_of(entry).concerns_access
        };
        if !self.has_entry(may_lock_out) {
            return self.undo_all(self.due(), cx).await;
        }

        let _turn = LOCKOUT_TURN.lock().await;
        let kept = Arc::new(Mutex::new(self.kept().clone()));
        let dry = Context { apply: false, validation: None, ..cx.clone() };
        if !(UndoStep { kept, ..self.clone() }).undo_all(self.due(), &dry).await.is_held {
            return self.undo_all(self.due(), cx).await;
        }

        let mut all = Effects::default();
        for entry in self.due() {
            all.add(&entry, UndoEffect::Held);
        }
        all
    }

    /// Reads each entry only when its turn comes, because a new graph may claim it again.
    pub(super) fn due(&self) -> Queue {
        let UndoStep { ledger, entries, .. } = self.clone();
        Box::new((0..entries.len()).filter_map(move |at| {
            ledger.with(|all| all.get(&entries[at]).filter(|entry| entry.is_due()).cloned())
        }))
    }

    pub(super) fn has_entry(&self, is_wanted: fn(&Entry) -> bool) -> bool {
        self.ledger.with(|all| self.entries.iter().filter_map(|n| all.get(n)).any(is_wanted))
    }

    /// Saves the refreshes that the step owes. The run may be that of a successor.
    pub(super) async fn prepare_change(&self, cx: &Context) -> Result<(), String> {
        let id = ResourceId::new(UNDO, self.resource.as_str());
        let in_graph = InGraph { id, ..cx.in_graph.clone() };
        Context { in_graph, ..cx.clone() }.prepare_change().await
    }

    /// Writes the results to the ledger, as soon as they are sure to stay.
    pub(super) async fn settle(
        &self,
        fates: Vec<(u64, Fate)>,
        verdicts: Vec<(UndoVerdict, String)>,
        cx: &Context,
    ) -> Result<(), String> {
        let report =
            |(verdict, text)| UndoReport { resource: self.resource.clone(), verdict, text };
        let reports = verdicts.into_iter().map(report).collect();
        let ledger = self.ledger.clone();
        let validation = cx.validation.clone();
        blocking(move || {
            match validation {
                Some(validation) => {
                    validation.on_accept(Box::new(move || ledger.settle(fates, reports)))
                }
                None => ledger.settle(fates, reports),
            }
            Ok(())
        })
        .await
    }

    pub(super) fn current(&self) -> Vec<Entry> {
        self.ledger.with(|all| self.entries.iter().filter_map(|n| all.get(n)).cloned().collect())
    }
}

/// Waits until the changes are on the disk.
pub(super) async fn synced(mut all: Effects) -> Effects {
    if all.paths.is_empty() && !all.has_run_tools {
        return all;
    }
    let sync = blocking(move || {
        for path in all.paths.drain(..) {
            CHANGES.places().add_entry(&path);
        }
        if all.has_run_tools {
            disk::sync_after_command();
        }
        await_changes().map(|()| all)
    });
    sync.await.unwrap_or_else(Effects::failed)
}

#[async_trait]
impl Resource for UndoStep {
    fn watches(&self) -> Vec<Watch> {
        Vec::new()
    }

    /// Below a missing mount, a file would only seem to be gone.
    fn writes_at(&self) -> Option<PathBuf> {
        self.ledger.with(|all| {
            self.entries.iter().find_map(|n| Some(all.get(n)?.claim.path()?.to_owned()))
        })
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        if !cx.apply {
            return Ok(Outcome::WouldChange("reverted".to_owned()));
        }
        if self.has_entry(Entry::is_due) {
            self.undo_in_batch(cx).await;
        }
        // A batch, a replacement or a failed run has not refreshed the services. The refreshes of
        // an earlier agent are owed already, or have begun.
        let had_changed = self.ledger.has_changed_any(&self.entries);
        let is_gone = self.has_entry(|it| it.is_due() && !it.is_rollback());
        if self.has_entry(Entry::is_due) {
            self.prepare_change(cx).await?;
        }

        let all = self.undo_or_hold(cx).await;
        let done = all.done().or_else(|| had_changed.then(|| "reverted".to_owned()));
        let mut verdicts = all.verdicts();
        if verdicts.is_empty() && is_gone && !had_changed && all.error.is_none() {
            verdicts.push((UndoVerdict::Kept, "it is as it was before".to_owned()));
        }
        self.settle(all.fates, verdicts, cx).await?;

        match all.error {
            Some(why) => Err(why),
            None => Ok(done.map_or(Outcome::Unchanged, Outcome::Changed)),
        }
    }
}

/// Stands for an undo that may not run yet, and blocks the resources that its object would mislead.
/// The text is the error.
#[derive(Debug)]
pub struct Refusal(pub String);

#[async_trait]
impl Resource for Refusal {
    fn watches(&self) -> Vec<Watch> {
        Vec::new()
    }

    async fn run(&self, _: &Context) -> Result<Outcome, String> {
        Err(self.0.clone())
    }
}

impl UndoStep {
    pub(super) fn origin_of(&self, object: &str) -> ObjectOrigin {
        let existence = self.ledger.open(&Claim::new(object, Part::Existence));
        if !existence.is_some_and(|entry| entry.is_creation()) {
            ObjectOrigin::Found
        } else if self.needs.is_leaving(object) {
            ObjectOrigin::CreatedAndLeaves
        } else {
            ObjectOrigin::CreatedAndStays
        }
    }
}
