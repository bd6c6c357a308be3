//! Lets the undos of the edits in one file share one read and one write.
//!
//! The first step that runs undoes the edits of all steps that wait for nothing more than it does.
//! Those are left with their refreshes. If anything goes wrong, nothing is written, and each step
//! runs alone, which finds the cause.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use tokio::sync::Mutex;

use super::effects::Effects;
use super::step::{LOCKOUT_TURN, synced};
use super::{UndoStep, replacement};
use crate::builtin::authorized_key;
use crate::kind;
use crate::kind::{Context, EditGroup, InGraph, UndoEffect, UndoJob};
use crate::ledger::Entry;
use crate::names::UNDO;
use crate::shared::access::lockout::{Loss, ONE_AT_A_TIME, closes_last_way};
use quorate_base::ident::ResourceId;
use quorate_machine::blocking::blocking;

/// The steps that edit one file.
#[derive(Default)]
pub struct Batch {
    /// Set once the steps have their places in the graph.
    pub members: OnceLock<Vec<BatchMember>>,
    /// The resources whose steps have been tried together already.
    tried: Mutex<BTreeSet<String>>,
}

pub struct BatchMember {
    pub resource: String,
    pub entries: Arc<[u64]>,
    /// What the step waits for, besides the other members.
    pub after: BTreeSet<ResourceId>,
}

/// The undo of one entry, and the position of its step.
type DueEdit = (usize, Entry);

impl UndoStep {
    /// Undoes the edits of this step together with those of the other members, if that works.
    pub(super) async fn undo_in_batch(&self, cx: &Context) {
        let Some(batch) = self.batch.as_ref().filter(|_| cx.validation.is_none()) else { return };
        let mut tried = batch.tried.lock().await;
        if tried.contains(&self.resource) {
            return;
        }
        let steps = self.ready_members(batch, &tried);
        tried.extend(steps.iter().map(|step| step.resource.clone()));

        let mut edits: Vec<DueEdit> = Vec::new();
        for (at, step) in steps.iter().enumerate() {
            let only_edits = |entry: &Entry| {
                !entry.lacks_original()
                    && kind::find_undo(&entry.kind).is_some_and(|it| it.only_edits(entry))
            };
            edits.extend(step.due().filter(only_edits).map(|entry| (at, entry)));
        }
        if edits.len() < 2 {
            return;
        }
        edits.sort_by_key(|(_, entry)| Reverse(entry.n));

        for step in &steps {
            let id = ResourceId::new(UNDO, step.resource.as_str());
            InGraph { id, ..cx.in_graph.clone() }.announce_change();
        }
        match self.write_once(&edits, cx).await {
            Some(effects) => settle(&steps, edits, effects, cx).await,
            // The attempt has replaced nothing after all.
            None => drop(cx.outbox.take_all()),
        }
    }

    /// The members that may run as soon as this step may, including itself.
    fn ready_members(&self, batch: &Batch, tried: &BTreeSet<String>) -> Vec<UndoStep> {
        let members = batch.members.get().map_or(&[][..], Vec::as_slice);
        let Some(own) = members.iter().find(|member| member.resource == self.resource) else {
            return Vec::new();
        };
        let mut steps = Vec::new();
        for BatchMember { resource, entries, after } in members {
            if after.is_subset(&own.after) && !tried.contains(resource) {
                steps.push(UndoStep {
                    resource: resource.clone(),
                    entries: entries.clone(),
                    ..self.clone()
                });
            }
        }
        steps
    }

    /// Returns the effect of each edit, or `None` if the file stays as it is.
    async fn write_once(&self, edits: &[DueEdit], cx: &Context) -> Option<Vec<UndoEffect>> {
        let first = edits[0].1.clone();
        let concerns_access = kind::profile_of(&first).concerns_access;
        let mut _turns = None;
        if concerns_access {
            _turns = Some((LOCKOUT_TURN.lock().await, ONE_AT_A_TIME.lock().await));
        }
        let mut aside = None;
        if let Some(path) = first.claim.path().filter(|_| self.may_return) {
            aside = replacement::look(path).await.map(|before| (path.to_owned(), before));
        }

        let group = Arc::new(EditGroup::default());
        let cx =
            Context { refresh: false, recorder: None, edits: Some(group.clone()), ..cx.clone() };
        let mut effects = Vec::with_capacity(edits.len());
        for (_, entry) in edits {
            // Only the final content can say whether all edits together are a lockout.
            let entry = Entry { may_lock_out: true, ..entry.clone() };
            let job = UndoJob { entry, cx: cx.clone(), needs: self.needs.clone() };
            effects.push(kind::find_undo(&job.entry.kind)?.undo(&job).await.ok()?);
        }

        let may_lock_out = !concerns_access || edits.iter().all(|(_, entry)| entry.may_lock_out);
        let write = move || Ok((may_lock_out || !locks_out(&first, &group, &cx)?) && group.write());
        blocking(write).await.ok().filter(|is_written| *is_written)?;

        if let Some((path, before)) = aside {
            let undone = edits.iter().zip(&effects).filter(|(_, effect)| effect.has_changed());
            let numbers = Vec::from_iter(undone.map(|((_, entry), _)| entry.n));
            self.ledger.asides.note(&numbers, &path, before).await;
        }
        Some(effects)
    }
}

/// Whether the draft of a group closes the last way into the host. This blocks.
fn locks_out(any: &Entry, group: &EditGroup, cx: &Context) -> Result<bool, String> {
    let Some((path, content)) = group.changed_file() else { return Ok(false) };
    let key = authorized_key::key_of_entry(any);
    let mut losses = vec![Loss::Content(any.claim.path().unwrap_or(&path), &content)];
    losses.extend(key.as_ref().map(Loss::Key));
    closes_last_way(&losses, cx)
}

/// Notes the undos in the ledger, now that the file is written.
async fn settle(steps: &[UndoStep], edits: Vec<DueEdit>, effects: Vec<UndoEffect>, cx: &Context) {
    let mut results = Vec::from_iter(steps.iter().map(|_| Effects::default()));
    for ((at, entry), effect) in edits.into_iter().zip(effects) {
        steps[at].note(&entry, Ok(effect), &mut results[at]);
    }

    let mut written = Effects::default();
    for result in &mut results {
        written.paths.append(&mut result.paths);
        written.has_run_tools |= result.has_run_tools;
    }
    // After an error, the entries stay due, and their own steps find that nothing is left to do.
    if synced(written).await.error.is_some() {
        return;
    }
    for (step, result) in steps.iter().zip(results).filter(|(_, result)| !result.fates.is_empty()) {
        let verdicts = result.verdicts();
        drop(step.settle(result.fates, verdicts, cx).await);
    }
}
