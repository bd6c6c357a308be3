//! Runs an `archive` resource: brings its manifest up to date, plans, records, and writes.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use super::contents::Lister;
use super::digest::digest_of;
use super::error::{ArchiveError, shown_path};
use super::item::Item;
use super::kept::{KeptFiles, PathToKeep};
use super::manifest::{Manifest, UndoMark};
use super::neighbours::{Neighbour, Relation, inherit, predecessors};
use super::origin::Origin;
use super::ownership::{self, FormerOwners};
use super::patterns::Patterns;
use super::plan::{Plan, Situation};
use super::recording::Recording;
use super::room::RoomEstimate;
use super::spool::Spool;
use super::survey::{self, Survey};
use super::takeover::{self, Handback, NAMED_MAX};
use super::turn::Turn;
use super::write::Writer;
use super::{Declaration, adoption, downloads, links, stored};
use crate::builtin::file::effects::{group_id, user_id};
use crate::builtin::file::overrides::Overrides;
use crate::builtin::file::run_as_file;
use crate::builtin::file::tree_permissions::unless_gone;
use crate::kind::{Context, Outcome, PathFilter, UnpackedTree};
use crate::ledger::digest;
use crate::shared::paths::entry::EntryInfo;
use crate::shared::paths::root::Root;
use quorate_base::events::{self, Event, journal};
use quorate_base::spec::{Fields, Value};
use quorate_machine::confine::ConfinedPath;
use quorate_machine::directory::LINKS_MAX;
use quorate_machine::permissions::{Ids, WantedPermissions};
use quorate_machine::replaced::Replaced;
use std::os::unix::fs::MetadataExt;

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
        kept_files: KeptFiles::load(&cx.state_dir, &declared.path),
        copies: HashMap::new(),
        archive: None,
        spool: None,
    };

    match unpacker.converge() {
        Ok(steps) => Ok(Outcome::of_steps(&steps, cx.apply)),
        Err(ArchiveError::NotDownloaded) => Ok(Outcome::WouldChange("downloaded, unpacked".into())),
        Err(ArchiveError::Lacking(what)) if !cx.apply => Ok(Outcome::NotYet(what)),
        Err(error) => {
            if let Some(cause) = error.cause() {
                cx.in_graph.note_cause(cause);
            }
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
    kept_files: KeptFiles,
    /// The copy of each file that this run has kept.
    copies: HashMap<PathBuf, PathBuf>,
    /// Open from the moment at which the run needs it.
    archive: Option<File>,
    spool: Option<Spool>,
}

impl Unpacker<'_> {
    fn converge(&mut self) -> Result<Vec<String>, ArchiveError> {
        let Unpacker { declared, cx, .. } = *self;
        let ids = resolve_ids(declared).map_err(ArchiveError::Lacking)?;
        let is_first_run = self.manifest.header.digest.is_empty();
        let has_history = !self.manifest.records.is_empty();
        self.list_if_changed()?;

        let mut recording = Recording::begin(&declared.path, &mut self.manifest, cx);
        let open_marks = recording.as_ref().map(Recording::open_marks).unwrap_or_default();
        let mut earlier = Vec::new();
        if is_first_run || recording.as_ref().is_some_and(|it| it.is_first) {
            earlier = predecessors(&self.manifest, &open_marks, cx);
        }

        let root = unless_gone(self.open_root())?;
        let is_new = root.is_none();
        let mut survey = self.survey(root, &earlier, &open_marks)?;
        let is_upgrade = !self.manifest.header.applied.is_empty() || !earlier.is_empty();
        let is_adoption = !has_history && !is_upgrade && self.adopt(&survey);
        let predecessor = earlier.into_iter().find_map(|manifest| manifest.header.undo);

        let applied = self.describe_declaration(ids);
        let is_repair = applied == self.manifest.header.applied;
        let mut handback = self.find_handback()?;
        handback.correct(&self.manifest, &mut survey);
        let mut plan = self.plan(ids, &survey, is_new, is_adoption)?;
        self.manifest.header.created |= is_new;
        let owns_directory = self.extend_ownership(&mut plan, ids, &survey, is_repair)?;

        let records = &self.manifest.records;
        let mut steps = plan.describe();
        // All is missing from a new directory, so the names would say nothing.
        if !is_new {
            steps.extend(takeover::describe(&plan, &handback, records, &survey, is_adoption));
        }
        if !cx.apply {
            for step in plan.steps.iter().filter(|step| takeover::replaces_foreign(step, &survey)) {
                let path = declared.path.join(&records[step.index].path);
                cx.outbox.replaced(Replaced::new(path, Vec::new()));
            }
            steps.splice(..0, self.converge_directory(ids, owns_directory)?);
            return Ok(steps);
        }

        let mut to_keep = takeover::paths_to_keep(&plan, records, &survey, is_upgrade && !is_new);
        to_keep.append(&mut handback.to_keep);
        self.fetch_and_check_room(&plan, &handback, &to_keep)?;
        self.keep(&to_keep)?;
        self.prepare(&plan, recording.as_mut(), predecessor)?;
        steps.splice(..0, self.converge_directory(ids, owns_directory)?);
        self.hand_back(&handback, recording.as_ref())?;
        self.perform(&plan, &survey, recording.as_ref(), is_repair)?;
        self.confirm_takeovers(&plan)?;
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
        let is_listed = header.digest == digest && header.selection == declared.selection;
        if is_listed && !self.manifest.has_misread_sparse_file() {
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

    /// Returns whether the installation is in use already.
    fn adopt(&mut self, survey: &Survey) -> bool {
        let has_other_origin = |path: &Path| {
            let decided = self.overrides.at(path);
            let is_shipped = self.neighbours.iter().any(|other| other.token_at(path).is_some());
            decided.content || is_shipped
        };
        adoption::adopt(&mut self.manifest, survey, &has_other_origin);

        let mut paths = self.manifest.records.iter().zip(survey);
        if self.manifest.header.adopted
            && let Some((record, _)) = paths.find(|(record, found)| record.once && found.is_none())
        {
            self.cx.in_graph.warn(&format!(
                "the installation is in use, so missing paths in `once` stay missing, such as {}",
                shown_path(&record.path)
            ));
        }
        self.manifest.header.adopted
    }

    fn find_handback(&self) -> io::Result<Handback> {
        let is_decided = |path: &Path| {
            let path = self.declared.path.join(path);
            let has_path =
                |other: &Neighbour| other.manifest.find(&path).is_some_and(|record| !record.once);
            self.overrides.at(&path).content || self.neighbours.iter().any(has_path)
        };
        let mut root = unless_gone(self.open_root())?;
        Handback::find(&self.kept_files, &self.manifest, root.as_mut(), &is_decided)
    }

    /// Returns whether the resource decides the owner of its own directory.
    fn extend_ownership(
        &self,
        plan: &mut Plan,
        ids: Ids,
        survey: &Survey,
        is_repair: bool,
    ) -> io::Result<bool> {
        let Manifest { header, records, .. } = &self.manifest;
        if ids == Ids::default() {
            return Ok(header.created);
        }

        let mut exclusive = HashSet::new();
        if header.adopted
            && let Some(mut root) = unless_gone(self.open_root())?
        {
            exclusive = ownership::exclusive_directories(&self.manifest, &mut root)?;
        }
        let former =
            if is_repair { FormerOwners::default() } else { FormerOwners::of(records, survey) };
        ownership::extend(plan, records, survey, &exclusive, &former);
        Ok(header.created || exclusive.contains(Path::new("")))
    }

    fn plan(
        &self,
        ids: Ids,
        survey: &Survey,
        is_new: bool,
        is_adoption: bool,
    ) -> Result<Plan, ArchiveError> {
        let situation = Situation {
            id: self.cx.in_graph.id(),
            declared: self.declared,
            ids,
            records: &self.manifest.records,
            survey,
            is_new,
            is_adoption,
            overrides: &self.overrides,
            neighbours: &self.neighbours,
        };
        let plan = situation.plan()?;
        plan.conflicts.iter().for_each(|conflict| self.cx.in_graph.warn(conflict));
        Ok(plan)
    }

    /// Fetches the archive if the plan needs it, and fails unless all that the run writes fits.
    fn fetch_and_check_room(
        &mut self,
        plan: &Plan,
        handback: &Handback,
        to_keep: &[PathToKeep],
    ) -> Result<(), ArchiveError> {
        if self.manifest.header.writing {
            unless_gone(self.remove_leftovers())?;
        }

        let base = &self.declared.path;
        let directory_of = |path: &Path| base.join(path.parent().unwrap_or(path));
        let mut estimate = RoomEstimate::default();
        let mut needs_archive = false;
        for step in plan.steps.iter().filter(|step| step.writes()) {
            let record = &self.manifest.records[step.index];
            let mut space = 0;
            if let Some(Item::File { bytes, holes, .. }) = record.item {
                space = bytes.saturating_sub(holes);
                needs_archive = true;
            }
            estimate.add(&directory_of(&record.path), space)?;
        }

        // A copy has the holes of its original.
        let space_of = |file: &Path| {
            file.symlink_metadata().map_or(0, |found| found.len().min(found.blocks() * 512))
        };
        for kept in &handback.returning {
            estimate.add(&directory_of(&kept.path), space_of(&self.kept_files.copy_of(kept)))?;
        }
        for PathToKeep { path, .. } in to_keep {
            estimate.add(&self.kept_files.folder, space_of(&base.join(path)))?;
        }

        if needs_archive {
            self.archive()?;
        }
        estimate.check().or_else(|_| {
            // The spool may be on the same disk, and it only saves time.
            self.spool = None;
            estimate.check()
        })
    }

    /// Copies the files of others, and tells the operator where they are.
    fn keep(&mut self, paths: &[PathToKeep]) -> Result<(), ArchiveError> {
        if paths.is_empty() {
            return Ok(());
        }
        self.copies = self.kept_files.keep(&mut self.open_root()?, paths, self.cx)?;

        let id = self.cx.in_graph.id();
        let copied = paths.iter().filter_map(|wanted| self.copies.get_key_value(&wanted.path));
        for (path, copy) in copied.take(NAMED_MAX) {
            let text =
                format!("{id}: the old {} is kept as {}", shown_path(path), shown_path(copy));
            tracing::info!("{text}");
            journal::record(Event::new(events::Kind::Resource, events::Action::Kept, id, text));
        }
        Ok(())
    }

    fn hand_back(
        &mut self,
        handback: &Handback,
        recording: Option<&Recording<'_>>,
    ) -> Result<(), ArchiveError> {
        if !handback.returning.is_empty() {
            self.cx.before_change().map_err(io::Error::other)?;
            let mut root = self.open_root()?;
            for kept in &handback.returning {
                let returned = self.kept_files.put_back(kept, &mut root, self.cx);
                returned.map_err(ArchiveError::at(&kept.path))?;
            }
        }

        self.kept_files.release(&handback.given_up, &handback.returning)?;
        Ok(recording.map_or(Ok(()), |recording| recording.forget_returned(&handback.returning))?)
    }

    fn confirm_takeovers(&mut self, plan: &Plan) -> io::Result<()> {
        let has_step = |index| plan.steps.binary_search_by_key(&index, |step| step.index).is_ok();
        self.kept_files.confirm(&|path| self.manifest.position(path).is_some_and(has_step))
    }

    /// Saves which paths the plan creates.
    fn prepare(
        &mut self,
        plan: &Plan,
        mut recording: Option<&mut Recording<'_>>,
        predecessor: Option<UndoMark>,
    ) -> Result<(), ArchiveError> {
        for step in plan.steps.iter().filter(|step| step.writes()) {
            self.manifest.header.writing = true;
            let record = &mut self.manifest.records[step.index];
            record.created = record.is_directory();
            // An interrupted run must not take the path for one that the application has deleted.
            record.shipped &= !record.once;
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
        survey: &Survey,
        recording: Option<&Recording<'_>>,
        is_repair: bool,
    ) -> Result<(), ArchiveError> {
        let mut root = self.open_root()?;
        if let Some(recording) = recording {
            recording.record_paths(
                &mut root,
                &self.manifest,
                plan,
                survey,
                &self.copies,
                is_repair,
            )?;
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
    fn converge_directory(&self, ids: Ids, owns_directory: bool) -> io::Result<Option<String>> {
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
        if owns_directory && !self.neighbours.iter().any(is_owner) {
            let ids = self.overrides.at(path).rest_of(WantedPermissions { ids, mode: None }).ids;
            fields.extend(ids.uid.map(|uid| ("owner", Value::Str(uid.to_string()))));
            fields.extend(ids.gid.map(|gid| ("group", Value::Str(gid.to_string()))));
        }

        let outcome = run_as_file(&format!("{}/", path.display()), &fields, self.cx);
        Ok(outcome.map_err(io::Error::other)?.status_text())
    }
}

fn resolve_ids(declared: &Declaration) -> Result<Ids, String> {
    let uid = declared.owner.as_deref().map(user_id).transpose()?;
    let gid = declared.group.as_deref().map(group_id).transpose()?;
    Ok(Ids { uid, gid })
}
