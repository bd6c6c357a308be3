//! The resource `undo[KIND[NAME]]`: undoes the due entries of one resource, once.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;

use super::{Effect, Entry, Fate, Hold, Job, Ledger, Needs, Part, Reason, Verb, replacement};
use crate::kind::account::access::ONE_AT_A_TIME;
use crate::kind::atomic_write::{await_changes, blocking};
use crate::kind::{Context, InGraph, Outcome, Resource, Watch};
use quorate_base::disk::{self, CHANGES};
use quorate_base::ident::ResourceId;

/// The kind of a `Step`. No file can declare it.
pub const UNDO: &str = "undo";
/// The field that marks the step of a resource with a secret.
pub const SECRET: &str = "(secret)";

/// What has become of a resource, for the events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub resource: String,
    pub verdict: Verdict,
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Undone,
    Kept,
    Held,
}

#[derive(Clone)]
pub struct Step {
    pub(crate) ledger: Arc<Ledger>,
    pub resource: String,
    /// The numbers of its entries, in the order of their undos.
    pub(crate) entries: Vec<u64>,
    pub(crate) needs: Arc<Needs>,
    /// Whether its paths make room for a resource, and so must be able to come back.
    pub(crate) may_return: bool,
    /// The paths of which this step or an earlier one has kept a part.
    pub(crate) kept: Arc<Mutex<BTreeSet<String>>>,
}

impl std::fmt::Debug for Step {
    /// Omits the entries, because old values may be secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Step").field(&self.resource).finish()
    }
}

/// The effects of the entries of one step.
#[derive(Default)]
pub(super) struct Effects {
    fates: Vec<(u64, Fate)>,
    verbs: Vec<Verb>,
    kept: Vec<String>,
    is_held: bool,
    /// The paths that may have changed.
    paths: Vec<PathBuf>,
    /// Whether an object without a path may have changed, such as a package.
    has_run_tools: bool,
    pub(super) error: Option<String>,
}

/// Whether an entry stays if a part of its file does. The old mode could open that part to others.
fn follows_content(entry: &Entry) -> bool {
    let part = &entry.claim.aspect;
    entry.claim.path().is_some() && (part.is_attribute() || *part == Part::Existence)
}

impl Step {
    async fn undo(&self, job: &Job) -> Result<Effect, String> {
        let Some(undo) = super::of(&job.entry.kind) else {
            return Ok(Effect::kept("this version of quorate does not know its kind"));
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
        if let (Effect::Undone(_), Some(before)) = (&effect, before) {
            self.ledger.asides.note(job.entry.n, path, before).await;
        }
        Ok(effect)
    }

    /// Undoes the entries, and waits for the disk, because their fates are recorded next.
    pub(super) async fn undo_all(&self, entries: Vec<Entry>, cx: &Context) -> Effects {
        let all = self.undo_each(entries, cx).await;
        if !cx.apply || (all.paths.is_empty() && !all.has_run_tools) {
            return all;
        }
        all.paths.iter().for_each(|path| CHANGES.places().add_entry(path));
        let has_run_tools = all.has_run_tools;
        let synced = blocking(move || {
            if has_run_tools {
                disk::sync_after_command();
            }
            await_changes()
        });
        match synced.await {
            Ok(()) => all,
            Err(why) => Effects { error: Some(why), ..Effects::default() },
        }
    }

    async fn undo_each(&self, entries: Vec<Entry>, cx: &Context) -> Effects {
        let mut all = Effects::default();
        let kept = || self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        let cx = Context { refresh: false, recorder: None, ..cx.clone() };
        for entry in entries {
            let job = Job { entry, cx: cx.clone(), needs: self.needs.clone() };
            let claim = &job.entry.claim;
            let stays = follows_content(&job.entry) && kept().contains(&claim.object);
            let effect = if all.is_held {
                Ok(Effect::Held)
            } else if stays {
                Ok(Effect::Nothing)
            } else {
                self.undo(&job).await
            };
            // What is undone already may be the work of a killed agent.
            if matches!(effect, Ok(Effect::Nothing | Effect::Undone(_))) {
                match claim.path() {
                    Some(path) => all.paths.push(path.to_owned()),
                    None => all.has_run_tools = true,
                }
            }
            let fate = match effect {
                Err(why) => return Effects { error: Some(why), ..all },
                Ok(Effect::Nothing) => Fate::Done { changed: false },
                Ok(Effect::Undone(verb)) => {
                    all.verbs.extend(Some(verb).filter(|verb| !all.verbs.contains(verb)));
                    Fate::Done { changed: true }
                }
                Ok(Effect::Kept(why)) => {
                    kept().insert(claim.object.clone());
                    all.fates.extend(self.staying_with(&job.entry));
                    let is_named =
                        claim.path().is_none_or(|it| it == Path::new(job.entry.owner.id().name()));
                    all.kept.push(if is_named { why } else { format!("{}: {why}", claim.object) });
                    Fate::Done { changed: false }
                }
                Ok(Effect::Held) => {
                    all.is_held = true;
                    Fate::Held(Hold::Lockout)
                }
            };
            all.fates.push((job.entry.n, fate));
        }
        all
    }

    /// Ends the entries of other steps that stay because this one is kept. Those steps may only run
    /// in a later graph, or after a restart.
    fn staying_with(&self, kept: &Entry) -> Vec<(u64, Fate)> {
        let stays = |entry: &&Entry| {
            entry.claim.object == kept.claim.object
                && follows_content(entry)
                && matches!(entry.fate, Fate::Due(_))
                && !self.entries.contains(&entry.n)
        };
        let ended = |entry: &Entry| (entry.n, Fate::Done { changed: false });
        self.ledger.with(|all| all.values().filter(stays).map(ended).collect())
    }

    /// Says what the undo of these entries would do, such as `delete` or `keep: not empty`.
    pub async fn preview(&self, entries: Vec<Entry>, cx: &Context) -> String {
        let all = self.undo_all(entries, &Context { apply: false, ..cx.clone() }).await;
        let mut words: Vec<String> = all.verbs.iter().map(|[plan, _]| (*plan).to_owned()).collect();
        words.extend(all.kept.iter().map(|why| format!("keep: {why}")));
        words.extend(all.is_held.then(|| format!("hold: {}", Hold::Lockout)));
        words.extend(all.error.map(|why| format!("fail: {why}")));
        if words.is_empty() { "nothing to undo".to_owned() } else { words.join(", ") }
    }

    pub(super) fn current(&self) -> Vec<Entry> {
        self.ledger.with(|all| self.entries.iter().filter_map(|n| all.get(n)).cloned().collect())
    }
}

#[async_trait]
impl Resource for Step {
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
        let mut entries = self.current();
        // A replacement or a failed run has not refreshed the services. The refreshes of an
        // earlier agent are owed already, or have begun.
        let had_changed = entries.iter().any(|entry| {
            entry.fate == Fate::Done { changed: true } && !self.ledger.was_done_before(entry.n)
        });
        entries.retain(|entry| matches!(entry.fate, Fate::Due(_)));
        let is_gone = entries.iter().any(|entry| entry.fate != Fate::Due(Reason::Rollback));
        if !entries.is_empty() {
            // The run may be that of a replacement.
            let id = ResourceId::new(UNDO, self.resource.as_str());
            let in_graph = InGraph { id, ..cx.in_graph.clone() };
            Context { in_graph, ..cx.clone() }.prepare_change().await?;
        }
        let all = self.undo_all(entries, cx).await;
        let done = all.verbs.iter().map(|[_, done]| *done).collect::<Vec<_>>().join(", ");
        let report = |verdict, text| Report { resource: self.resource.clone(), verdict, text };
        let mut reports =
            Vec::from_iter((!done.is_empty()).then(|| report(Verdict::Undone, done.clone())));
        reports.extend(all.kept.into_iter().map(|why| report(Verdict::Kept, why)));
        reports.extend(all.is_held.then(|| report(Verdict::Held, Hold::Lockout.to_string())));
        if reports.is_empty() && is_gone && !had_changed && all.error.is_none() {
            reports.push(report(Verdict::Kept, "it is as it was before".to_owned()));
        }
        let ledger = self.ledger.clone();
        let settle = move || ledger.settle(all.fates, reports);
        match &cx.validation {
            Some(validation) => validation.on_accept(settle),
            None => settle(),
        }
        match all.error {
            Some(why) => Err(why),
            None if !done.is_empty() => Ok(Outcome::Changed(done)),
            None if had_changed => Ok(Outcome::Changed("reverted".to_owned())),
            None => Ok(Outcome::Unchanged),
        }
    }
}

/// Stands for an undo that may not run yet, and blocks the resources that its object would mislead.
/// The text is the error.
#[derive(Debug)]
pub(crate) struct Refusal(pub(crate) String);

#[async_trait]
impl Resource for Refusal {
    fn watches(&self) -> Vec<Watch> {
        Vec::new()
    }

    async fn run(&self, _: &Context) -> Result<Outcome, String> {
        Err(self.0.clone())
    }
}
