//! Runs an `archive` resource: brings its manifest up to date, plans, records, and writes.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use super::contents::Lister;
use super::error::ArchiveError;
use super::item::Item;
use super::manifest::{Manifest, UndoMark};
use super::neighbours::{Neighbour, Relation, inherit, predecessors};
use super::origin::{Origin, digest_of};
use super::patterns::Patterns;
use super::plan::{Plan, Situation};
use super::recording::Recording;
use super::spool::Spool;
use super::survey::{self, Survey};
use super::turn::Turn;
use super::write::Writer;
use super::{Declaration, downloads, links, stored};
use crate::kind::{Context, Outcome, PathFilter};
use crate::kinds::file::effects::{group_id, user_id};
use crate::kinds::file::entry::EntryInfo;
use crate::kinds::file::overrides::Overrides;
use crate::kinds::file::plan::{Ids, Rights};
use crate::kinds::file::root::Root;
use crate::kinds::file::run_for;
use crate::kinds::file::tree_rights::unless_gone;
use crate::ledger::digest;
use crate::machine::confine::ConfinedPath;
use crate::machine::directory::LINKS_MAX;
use quorate_base::spec::{Fields, Value};

/// Checks the directory, and corrects it unless this is a dry run. This blocks.
pub(super) fn run(
    declared: &Declaration,
    watched: &PathFilter,
    cx: &Context,
) -> Result<Outcome, String> {
    let _turn = Turn::wait_for(&declared.path);
    let manifest_file = stored::file(&cx.state_dir, cx.in_graph.id(), &declared.path);
    let mut unpacker = Unpacker {
        declared,
        cx,
        watched,
        overrides: Overrides::around(&cx.in_graph, &declared.path, declared.rights),
        neighbours: Neighbour::around(cx.in_graph.id(), &declared.path, cx),
        manifest: Manifest::load(&manifest_file, &declared.path),
        manifest_file,
        archive: None,
        spool: None,
    };

    match unpacker.converge() {
        Ok(steps) => Ok(Outcome::of_steps(&steps, cx.apply)),
        Err(ArchiveError::NotDownloaded) => Ok(Outcome::WouldChange("downloaded, unpacked".into())),
        Err(ArchiveError::Lacking(what)) if !cx.apply => Ok(Outcome::NotYet(what)),
        Err(error) => {
            Err(format!("cannot unpack the archive into {}/: {error}", declared.path.display()))
        }
    }
}

struct Unpacker<'a> {
    declared: &'a Declaration,
    cx: &'a Context,
    watched: &'a PathFilter,
    overrides: Overrides,
    neighbours: Vec<Neighbour>,
    manifest: Manifest,
    manifest_file: PathBuf,
    /// Open from the moment at which the run needs it.
    archive: Option<File>,
    spool: Option<Spool>,
}

impl Unpacker<'_> {
    fn converge(&mut self) -> Result<Vec<String>, ArchiveError> {
        let Unpacker { declared, cx, .. } = *self;
        let ids = resolve_ids(declared).map_err(ArchiveError::Lacking)?;
        let is_first_run = self.manifest.header.digest.is_empty();
        self.list_if_changed()?;

        let mut recording = Recording::begin(&declared.path, &mut self.manifest, cx);
        let open_marks = recording.as_ref().map(Recording::open_marks).unwrap_or_default();
        let mut earlier = Vec::new();
        if is_first_run || recording.as_ref().is_some_and(|it| it.is_first) {
            earlier = predecessors(&self.manifest, &open_marks, cx);
        }

        let root = unless_gone(self.open_root())?;
        let is_new = root.is_none();
        let survey = self.survey(root, &earlier, &open_marks)?;
        let predecessor = earlier.into_iter().find_map(|manifest| manifest.header.undo);
        let plan = self.plan(ids, &survey, is_new)?;
        self.manifest.header.created |= is_new;
        if !cx.apply {
            return Ok(self.converge_directory(ids)?.into_iter().chain(plan.describe()).collect());
        }

        self.prepare(&plan, recording.as_mut(), predecessor)?;
        let steps =
            Vec::from_iter(self.converge_directory(ids)?.into_iter().chain(plan.describe()));
        let applied = self.describe_declaration(ids);
        self.perform(&plan, recording.as_ref(), applied == self.manifest.header.applied)?;
        self.settle(&plan, &survey, applied)?;

        if let Origin::Download { digest, .. } = &declared.origin {
            downloads::note_unpacked(digest, cx)?;
        }
        Ok(steps)
    }

    /// Reads the archive, unless the manifest has its items already.
    fn list_if_changed(&mut self) -> Result<(), ArchiveError> {
        let Unpacker { declared, cx, .. } = *self;
        let digest = self.archive_digest()?;
        let header = &self.manifest.header;
        if header.digest == digest && header.selection == declared.selection {
            return Ok(());
        }

        let archive = self.archive()?;
        let spool = if cx.apply { Spool::new(&cx.state_dir).ok() } else { None };
        let lister = Lister::new(&declared.selection, cx.within.is_some(), spool)?;
        let contents = lister.list(archive, declared.bytes_max, &cx.cancel)?;

        self.spool = contents.spool;
        self.manifest.replace_items(contents.listing);
        let header = &mut self.manifest.header;
        header.digest = digest;
        header.selection = declared.selection.clone();
        header.warnings = contents.warnings;
        Ok(())
    }

    /// The declared digest, or that of the local archive.
    fn archive_digest(&mut self) -> Result<String, ArchiveError> {
        let known = self.manifest.header.source_stamp.take();
        if let Some(digest) = self.declared.origin.digest() {
            return Ok(digest.to_owned());
        }

        let info = EntryInfo::of_file(self.archive()?)?;
        let stamp = survey::is_settled(&info).then(|| survey::fingerprint(&info));
        self.manifest.header.source_stamp = stamp;
        self.manifest.is_unsaved |= stamp != known;
        if stamp.is_some() && stamp == known {
            return Ok(self.manifest.header.digest.clone());
        }
        Ok(digest_of(self.archive()?, None)?)
    }

    /// Looks at all paths. Each link that the archive follows changes them, and needs a new look.
    fn survey(
        &mut self,
        mut root: Option<Root>,
        earlier: &[Manifest],
        open_marks: &[UndoMark],
    ) -> Result<Survey, ArchiveError> {
        let Unpacker { declared, cx, manifest, .. } = self;
        let mut once = Patterns::new("once", &declared.once)?;
        for _ in 0..LINKS_MAX {
            manifest.mark_once(&mut once);
            for warning in manifest.header.warnings.iter().chain(&once.warning()) {
                cx.in_graph.warn(warning);
            }
            for other in &self.neighbours {
                inherit(manifest, &other.manifest, Relation::Neighbour, open_marks);
            }
            for other in earlier {
                inherit(manifest, other, Relation::Predecessor, open_marks);
            }

            // The watch comes first, so that no change falls between the two.
            let repaired = manifest.records.iter().filter(|it| it.item.is_some() && !it.once);
            self.watched.set(repaired.map(|record| record.path.as_path()));
            let Some(root) = &mut root else { return Ok(vec![None; manifest.records.len()]) };
            let survey = survey::survey(root, manifest, false, &cx.cancel)?;

            match links::next_redirection(manifest, &survey, &self.overrides, cx)? {
                Some(next) => manifest.redirect(&next.link, &next.target)?,
                None => return Ok(survey),
            }
        }
        Err(io::Error::from(nix::errno::Errno::ELOOP).into())
    }

    fn plan(&self, ids: Ids, survey: &Survey, is_new: bool) -> Result<Plan, ArchiveError> {
        let situation = Situation {
            id: self.cx.in_graph.id(),
            declared: self.declared,
            ids,
            records: &self.manifest.records,
            survey,
            is_new,
            overrides: &self.overrides,
            neighbours: &self.neighbours,
        };
        let plan = situation.plan()?;
        plan.conflicts.iter().for_each(|conflict| self.cx.in_graph.warn(conflict));
        Ok(plan)
    }

    /// Fetches the archive if the plan needs it, and saves which paths the plan creates.
    fn prepare(
        &mut self,
        plan: &Plan,
        mut recording: Option<&mut Recording<'_>>,
        predecessor: Option<UndoMark>,
    ) -> Result<(), ArchiveError> {
        if self.manifest.header.writing {
            unless_gone(self.remove_leftovers())?;
        }
        for step in plan.steps.iter().filter(|step| step.writes()) {
            self.manifest.header.writing = true;
            let record = &mut self.manifest.records[step.index];
            record.created = record.is_directory();
            // An interrupted run must not take the path for one that the application has deleted.
            record.shipped &= !record.once;
            if let Some(Item::File { .. }) = record.item {
                self.archive()?;
            }
        }

        let mut replaced_entries = Vec::new();
        if let Some(recording) = &mut recording {
            recording.add_entry(predecessor)?;
            recording.take_over(&self.manifest)?;
            recording.mark_created(&mut self.manifest, plan);
            replaced_entries = recording.mark_recorded(&mut self.manifest);
        }

        if !plan.describe().is_empty() || !replaced_entries.is_empty() {
            self.manifest.save(&self.manifest_file)?;
        }
        Ok(recording.map_or(Ok(()), |recording| recording.end(replaced_entries))?)
    }

    /// Removes the temporary files of an agent that was killed.
    fn remove_leftovers(&self) -> io::Result<()> {
        let mut root = self.open_root()?;
        root.managed_names(Path::new(""))?;
        for record in self.manifest.records.iter().filter(|record| record.is_directory()) {
            unless_gone(root.managed_names(&record.path))?;
        }
        Ok(())
    }

    fn perform(
        &mut self,
        plan: &Plan,
        recording: Option<&Recording<'_>>,
        is_repair: bool,
    ) -> Result<(), ArchiveError> {
        let mut root = self.open_root()?;
        if let Some(recording) = recording {
            recording.record_paths(&mut root, &self.manifest, plan, is_repair)?;
        }

        let spool = self.spool.take();
        if !plan.describe().is_empty() {
            self.cx.before_change().map_err(io::Error::other)?;
        } else if !plan.steps.iter().any(|step| step.retimes) {
            return Ok(());
        }

        self.manifest.is_unsaved = true;
        let writer = Writer::new(self.declared, self.cx, root, &mut self.manifest.records);
        writer.perform(plan, spool, self.archive.as_ref())?;
        Ok(recording.map_or(Ok(()), |it| it.forget_removed(&self.manifest, plan))?)
    }

    /// Saves that the plan is done.
    fn settle(&mut self, plan: &Plan, survey: &Survey, applied: String) -> io::Result<()> {
        let Manifest { header, records, is_unsaved } = &mut self.manifest;
        *is_unsaved |= header.writing || header.applied != applied;
        header.writing = false;
        header.applied = applied;
        for step in &plan.steps {
            *is_unsaved |= records[step.index].pending;
            records[step.index].settle();
        }

        // Of the paths of earlier releases, an undo may still delete those that are unchanged.
        let mut index = 0;
        records.retain_mut(|record| {
            let is_left = survey[index].is_some_and(|found| found.token.is_some())
                && plan.removals.binary_search(&index).is_err();
            index += 1;
            record.pending &= record.item.is_some();
            record.item.is_some() || record.once || is_left
        });

        if *is_unsaved { self.manifest.save(&self.manifest_file) } else { Ok(()) }
    }

    /// The value for [`super::manifest::Header::applied`].
    fn describe_declaration(&self, ids: Ids) -> String {
        let Declaration { mode, once, .. } = self.declared;
        let header = &self.manifest.header;
        digest(format!("{} {:?} {ids:?} {mode:?} {once:?}", header.digest, header.undo))
    }

    fn archive(&mut self) -> Result<&File, ArchiveError> {
        let file = match self.archive.take() {
            Some(file) => file,
            None => self.declared.origin.open(self.declared.bytes_max, self.cx)?,
        };
        Ok(self.archive.insert(file))
    }

    fn open_root(&self) -> io::Result<Root> {
        let path = &self.declared.path;
        Root::of(ConfinedPath { path, within: self.cx.within.as_deref() }.directory(path)?)
    }

    /// Creates the directory itself, and describes the change.
    fn converge_directory(&self, ids: Ids) -> io::Result<Option<String>> {
        let path = &self.declared.path;
        if path.is_symlink() {
            return Ok(None);
        }

        let mut fields = Fields::from([
            ("state", Value::Str("exists".to_owned())),
            ("parents", Value::Bool(true)),
        ]);
        let is_owner =
            |it: &Neighbour| it.manages(path) && it.precedes(self.cx.in_graph.id(), path);
        if self.manifest.header.created && !self.neighbours.iter().any(is_owner) {
            let ids = self.overrides.at(path).rest_of(Rights { ids, mode: None }).ids;
            fields.extend(ids.uid.map(|uid| ("owner", Value::Str(uid.to_string()))));
            fields.extend(ids.gid.map(|gid| ("group", Value::Str(gid.to_string()))));
        }

        let outcome = run_for(&format!("{}/", path.display()), &fields, self.cx);
        Ok(outcome.map_err(io::Error::other)?.status_text())
    }
}

fn resolve_ids(declared: &Declaration) -> Result<Ids, String> {
    let uid = declared.owner.as_deref().map(user_id).transpose()?;
    let gid = declared.group.as_deref().map(group_id).transpose()?;
    Ok(Ids { uid, gid })
}
