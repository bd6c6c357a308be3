//! Records an archive in the ledger.
//!
//! One entry stands for all paths that the archive has created, and the manifest marks them. A path
//! has entries of the kind `file` only if it was there before, if another resource needs it too,
//! or if its removal may end an access or a job.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::{Path, PathBuf};

use nix::unistd::{Gid, Uid};

use super::kept::KeptPath;
use super::manifest::{Manifest, UndoMark};
use super::plan::{Action, Plan};
use super::survey::{Found, Survey};
use crate::builtin::file::tree_permissions::unless_gone;
use crate::builtin::file::undo::{ALL_PATHS, Intent, is_urgent, record_parents};
use crate::kind::{Context, InGraph};
use crate::ledger::snapshot::{MISSING, Snapshot};
use crate::ledger::{Claim, Entry, Fate, Part, Recorder, Revision};
use crate::names::ARCHIVE;
use crate::shared::paths::root::Root;
use quorate_machine::cancellation::fail_if_cancelled;
use quorate_machine::permissions::WantedPermissions;

pub(super) fn mark_of(entry: &Entry) -> Option<UndoMark> {
    entry.written.first().filter(|_| entry.kind == ARCHIVE)?.parse().ok()
}

/// The relative paths in `base` that other resources manage, with the directories above them.
pub(super) fn paths_of_others(base: &Path, in_graph: &InGraph) -> HashSet<PathBuf> {
    let mut all = HashSet::new();
    in_graph.graph.each_path(&mut |path, _, _| {
        if let Ok(below) = path.strip_prefix(base) {
            all.extend(below.ancestors().map(Path::to_owned));
        }
    });
    all
}

/// The way of one run to the ledger.
pub(super) struct Recording<'a> {
    recorder: &'a Recorder,
    cx: &'a Context,
    base: &'a Path,
    claim: Claim,
    mark: UndoMark,
    /// Whether the manifest has had another mark so far.
    pub(super) is_first: bool,
    /// The paths that get entries of their own, even if the archive creates them.
    listed: HashSet<PathBuf>,
}

impl<'a> Recording<'a> {
    /// Gives the manifest its mark. Returns `None` if the run records nothing.
    pub(super) fn begin(base: &'a Path, manifest: &mut Manifest, cx: &'a Context) -> Option<Self> {
        let recorder = cx.recorder.as_deref()?;
        let part = Part::Field(cx.in_graph.id().to_string());
        let claim = Claim::new(base.join(ALL_PATHS).to_string_lossy(), part);
        let known = recorder.entry(&claim).as_ref().and_then(mark_of);
        let mark = known.unwrap_or_else(|| RandomState::new().hash_one(base) as UndoMark);

        let is_first = manifest.header.undo.replace(mark) != Some(mark);
        manifest.is_unsaved |= is_first;
        let listed = paths_of_others(base, &cx.in_graph);
        Some(Recording { recorder, cx, base, claim, mark, is_first, listed })
    }

    /// The marks of all archives that an undo may still remove.
    pub(super) fn open_marks(&self) -> Vec<UndoMark> {
        let ledger = &self.recorder.ledger;
        ledger.with(|all| all.values().filter(|it| it.is_open()).filter_map(mark_of).collect())
    }

    /// Writes the entry of the archive. A renamed archive dates from the deploy of its
    /// predecessor, so that a rollback of the new name deletes nothing.
    pub(super) fn add_entry(&self, predecessor: Option<UndoMark>) -> io::Result<()> {
        let mut notes = self.recorder.start_notes(&self.claim.object);
        notes.record_original(ARCHIVE, &self.claim.aspect, false);
        notes.record_write(&self.claim.aspect, None, &self.mark.to_string());
        notes.save().map_err(io::Error::other)?;

        let Some(own) = predecessor.and_then(|_| self.recorder.entry(&self.claim)) else {
            return Ok(());
        };
        let revised = self.recorder.ledger.revise(|all| {
            let earlier = all.values().find(|it| it.is_open() && mark_of(it) == predecessor);
            let dated = earlier.map(|it| Entry { deploy: it.deploy.clone(), ..own });
            Revision { changed: Vec::from_iter(dated), ..Revision::default() }
        });
        revised.map_err(io::Error::other)
    }

    /// Claims the entries that a leaving archive has for the paths of this one.
    pub(super) fn take_over(&self, manifest: &Manifest) -> io::Result<()> {
        let is_taken = |entry: &&Entry| {
            matches!(entry.fate, Fate::Due(_) | Fate::Held(_))
                && entry.kind != ARCHIVE
                && entry.owner.id().kind() == ARCHIVE
                && manifest.find(Path::new(&entry.claim.object)).is_some()
        };
        let taken = |entry: &Entry| Entry {
            fate: Fate::Managed,
            owner: (self.recorder.owner)(&entry.claim.aspect),
            ..entry.clone()
        };

        let revised = self.recorder.ledger.revise(|all| Revision {
            changed: all.values().filter(is_taken).map(taken).collect(),
            ..Revision::default()
        });
        revised.map_err(io::Error::other)
    }

    /// Marks the paths that the plan creates. The repair of a file that was found is no creation.
    pub(super) fn mark_created(&mut self, manifest: &mut Manifest, plan: &Plan) {
        for step in plan.steps.iter().rev() {
            let record = &mut manifest.records[step.index];
            if record.shipped && !self.is_first {
                continue;
            }
            if is_urgent(&self.base.join(&record.path)) {
                self.listed.extend(record.path.ancestors().map(Path::to_owned));
            }
            if step.action == Action::Create
                && (record.is_directory() || !self.listed.contains(&record.path))
            {
                record.undo = Some(self.mark);
            }
        }
    }

    /// Version 0.6 has made an entry for each created path. This marks those paths, and returns
    /// their entries, which may end as soon as the manifest is saved.
    pub(super) fn mark_recorded(&self, manifest: &mut Manifest) -> Vec<u64> {
        let mut replaced = Vec::new();
        if !self.is_first {
            return replaced;
        }

        let resource = self.cx.in_graph.id().to_string();
        self.recorder.ledger.with(|all| {
            for entry in all.values() {
                if entry.fate == Fate::Managed
                    && entry.is_creation()
                    && entry.owner.resource == resource
                    && let Ok(path) = Path::new(&entry.claim.object).strip_prefix(self.base)
                    && !self.listed.contains(path)
                    && let Some(index) = manifest.position(path)
                {
                    manifest.records[index].undo = Some(self.mark);
                    replaced.push(entry.n);
                }
            }
        });
        replaced
    }

    pub(super) fn end(&self, ended: Vec<u64>) -> io::Result<()> {
        let revision = Revision { ended, ..Revision::default() };
        self.recorder.ledger.revise(|_| revision).map_err(io::Error::other)
    }

    /// Writes the entries for single paths. What a repair replaces is no original.
    pub(super) fn record_paths(
        &self,
        root: &mut Root,
        manifest: &Manifest,
        plan: &Plan,
        survey: &Survey,
        copies: &HashMap<PathBuf, PathBuf>,
        is_repair: bool,
    ) -> io::Result<()> {
        for index in self.listed.iter().filter_map(|path| manifest.position(path)) {
            let record = &manifest.records[index];
            if record.is_directory() && record.undo == Some(self.mark) {
                let directory = self.base.join(&record.path);
                record_parents(&[&directory], self.recorder).map_err(io::Error::other)?;
            }
        }

        let mut record_path = |path: &Path, rights, has_content, new| {
            fail_if_cancelled(&self.cx.cancel)?;
            let place = unless_gone(root.at(path))?;
            let intent = Intent { path: &self.base.join(path), place, rights, has_content, new };
            let copy = copies.get(path).map(PathBuf::as_path);
            intent
                .record_with_copy(self.recorder, &self.cx.state_dir, copy)
                .map_err(io::Error::other)
        };
        for record in plan.removals.iter().map(|index| &manifest.records[*index]) {
            if record.undo != Some(self.mark) && self.creation_of(&record.path).is_none() {
                record_path(
                    &record.path,
                    WantedPermissions::default(),
                    true,
                    Some(MISSING.to_owned()),
                )?;
            }
        }

        for step in plan.steps.iter().filter(|step| step.action != Action::Keep) {
            let record = &manifest.records[step.index];
            if record.undo == Some(self.mark) || (is_repair && !record.pending) {
                continue;
            }
            // What the agent has created is deleted, whatever its owner and mode.
            let is_created =
                step.action == Action::Create || self.creation_of(&record.path).is_some();
            let mut rights = if is_created { WantedPermissions::default() } else { step.rights };
            // Without `owner` and `group`, a replaced file passes to the agent's own user.
            if !is_created
                && step.writes()
                && let Some(Found { attributes, .. }) = survey[step.index]
            {
                let uid = step.first_rights.ids.uid.unwrap_or(Uid::effective().as_raw());
                let gid = step.first_rights.ids.gid.unwrap_or(Gid::effective().as_raw());
                rights.ids.uid = rights.ids.uid.or((uid != attributes.uid).then_some(uid));
                rights.ids.gid = rights.ids.gid.or((gid != attributes.gid).then_some(gid));
            }
            let new = record.token().filter(|_| step.writes()).map(String::from);
            let has_content = !record.is_directory() && (step.writes() || !record.once);
            record_path(&record.path, rights, has_content, new)?;
        }
        Ok(())
    }

    /// Ends the entries of the paths that the agent has created and now removed, so that the
    /// ledger does not grow with every release.
    pub(super) fn forget_removed(&self, manifest: &Manifest, plan: &Plan) -> io::Result<()> {
        let mut ended = Vec::new();
        for path in plan.removals.iter().map(|index| &manifest.records[*index].path) {
            let is_gone = |_: &u64| self.base.join(path).symlink_metadata().is_err();
            ended.extend(self.creation_of(path).filter(is_gone));
        }
        self.end(ended)
    }

    /// Ends the entries of the files that are again as the ledger has first seen them.
    pub(super) fn forget_returned(&self, returned: &[KeptPath]) -> io::Result<()> {
        if returned.is_empty() {
            return Ok(());
        }

        let resource = self.cx.in_graph.id().to_string();
        let mut ended = Vec::new();
        for kept in returned {
            let object = self.base.join(&kept.path).to_string_lossy().into_owned();
            let entry_of = |part| {
                let entry = self.recorder.entry(&Claim::new(&object, part));
                entry.filter(|entry| entry.owner.resource == resource)
            };
            let original =
                entry_of(Part::Content).and_then(|entry| entry.before::<Snapshot>().ok());
            if original.is_some_and(|original| original.token() == kept.before.token()) {
                let parts = [Part::Existence, Part::Content, Part::Mode, Part::Owner, Part::Group];
                ended.extend(parts.into_iter().filter_map(entry_of).map(|entry| entry.n));
            }
        }
        self.end(ended)
    }

    /// The number of the entry which says that the agent has created a path.
    fn creation_of(&self, path: &Path) -> Option<u64> {
        let claim = Claim::new(self.base.join(path).to_string_lossy(), Part::Existence);
        self.recorder.entry(&claim).filter(Entry::is_creation).map(|entry| entry.n)
    }
}
