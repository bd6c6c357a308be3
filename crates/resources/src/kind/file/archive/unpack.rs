//! Runs an `archive` resource. Each file is replaced as a whole, and no link in the directory is
//! followed.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Seek};
use std::path::{Path, PathBuf};

use super::contents::{self, ArchiveError, Item};
use super::formats::ArchiveReader;
use super::manifest::Manifest;
use super::plan::{Action, Plan, Situation, Step};
use super::survey::{Digests, Survey};
use super::{ARCHIVE, Declaration, Origin, undo};
use crate::kind::atomic_write::state_file;
use crate::kind::confine::ConfinedPath;
use crate::kind::file::download::Capped;
use crate::kind::file::effects::{group_id, user_id};
use crate::kind::file::entry::{EntryKind, Filling, open_source};
use crate::kind::file::overrides::Overrides;
use crate::kind::file::plan::{Ids, Rights, SET_ID_BITS};
use crate::kind::file::root::Root;
use crate::kind::file::run_for;
use crate::kind::file::snapshot::digest_of;
use crate::kind::file::staged::{self, Staged};
use crate::kind::file::tree_rights::unless_gone;
use crate::kind::replaced::OldFile;
use crate::kind::{Context, MoveAnnouncer, Outcome};
use quorate_base::disk::CHANGES;
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};

/// Checks the directory, and corrects it unless this is a dry run. This blocks.
pub(super) fn run(
    declared: &Declaration,
    digests: &mut Digests,
    cx: &Context,
) -> Result<Outcome, String> {
    // A resource that moves to another directory starts afresh there.
    let key = format!("{}\0{}", cx.in_graph.id().name(), declared.path.display());
    let manifest_file = state_file(&cx.state_dir, &ResourceId::new(ARCHIVE, key));

    let mut unpacker = Unpacker { declared, cx, manifest_file, archive: None };
    match unpacker.converge(digests) {
        Ok(steps) => Ok(Outcome::of_steps(&steps, cx.apply)),
        Err(ArchiveError::Lacking(what)) if !cx.apply => Ok(Outcome::NotYet(what)),
        Err(error) => {
            Err(format!("cannot unpack the archive into {}/: {error}", declared.path.display()))
        }
    }
}

struct Unpacker<'a> {
    declared: &'a Declaration,
    cx: &'a Context,
    manifest_file: PathBuf,
    /// Open from the moment at which the run needs it.
    archive: Option<File>,
}

impl Unpacker<'_> {
    fn converge(&mut self, digests: &mut Digests) -> Result<Vec<String>, ArchiveError> {
        let Unpacker { declared, cx, .. } = *self;
        let ids = Ids {
            uid: declared
                .owner
                .as_deref()
                .map(user_id)
                .transpose()
                .map_err(ArchiveError::Lacking)?,
            gid: declared
                .group
                .as_deref()
                .map(group_id)
                .transpose()
                .map_err(ArchiveError::Lacking)?,
        };
        let Some(manifest) = self.current_manifest(digests)? else {
            return Ok(vec!["downloaded".to_owned(), "unpacked".to_owned()]);
        };

        let root = unless_gone(self.open_root())?;
        let is_new = root.is_none();
        let survey = match root {
            Some(mut root) => digests.survey(&mut root, &manifest, &cx.cancel)?,
            None => Survey::new(),
        };
        let overrides = Overrides::around(&cx.in_graph, &declared.path);
        let plan = Situation {
            declared,
            ids,
            manifest: &manifest,
            survey: &survey,
            overrides: &overrides,
        }
        .plan()?;

        let changes = plan.describe();
        let has_work = cx.apply && !(changes.is_empty() && manifest.outdated.is_empty());
        let next = if has_work { Some(self.prepare(&manifest, &plan, is_new)?) } else { None };

        let mut own = Rights::default();
        if is_new || manifest.created.contains(Path::new("")) {
            own = overrides.at(&declared.path).rest_of(Rights { ids, mode: None });
        }
        let steps = Vec::from_iter(self.converge_directory(own.ids)?.into_iter().chain(changes));
        if !cx.apply {
            return Ok(steps);
        }

        let mut root = self.open_root()?;
        undo::record(&declared.path, &mut root, &plan, cx)?;
        if let Some(mut next) = next {
            if !steps.is_empty() {
                cx.before_change().map_err(io::Error::other)?;
            }
            self.perform(&mut root, &plan)?;
            CHANGES.places().add_tree(&declared.path);
            next.settle();
            next.save(&self.manifest_file)?;
            undo::forget_removed(&declared.path, &plan, cx)?;
        }
        Ok(steps)
    }

    /// The manifest for the declared archive. `None` if a dry run would have to download that.
    fn current_manifest(
        &mut self,
        digests: &mut Digests,
    ) -> Result<Option<Manifest>, ArchiveError> {
        let Unpacker { declared, cx, .. } = *self;
        let sha256 = match &declared.origin {
            Origin::Download(download) => download.sha256.clone(),
            Origin::File { sha256: Some(sha256), .. } => sha256.clone(),
            Origin::File { path, sha256: None } => digests.of(path, self.archive()?)?,
        };

        let mut manifest = Manifest::load(&self.manifest_file);
        if manifest.sha256 != sha256 || manifest.selection != declared.selection {
            if !cx.apply && matches!(declared.origin, Origin::Download(_)) {
                return Ok(None);
            }
            let items = contents::list(
                self.archive()?,
                &declared.selection,
                declared.bytes_max,
                &cx.cancel,
            )?;
            manifest.replace_items(items);
            manifest.sha256 = sha256;
            manifest.selection = declared.selection.clone();
            if cx.apply {
                manifest.save(&self.manifest_file)?;
            }
        }
        Ok(Some(manifest))
    }

    /// Fetches the archive if the plan needs it, and saves which directories the plan creates.
    fn prepare(
        &mut self,
        manifest: &Manifest,
        plan: &Plan<'_>,
        is_new: bool,
    ) -> Result<Manifest, ArchiveError> {
        let mut next = manifest.clone();
        next.created.extend(is_new.then(PathBuf::new));
        for step in plan.steps.iter().filter(|step| step.writes()) {
            if step.item.is_directory() {
                next.created.insert(step.path.to_owned());
            } else if let Item::File { .. } = step.item {
                self.archive()?;
            }
        }

        if next.created != manifest.created {
            next.save(&self.manifest_file)?;
        }
        Ok(next)
    }

    fn archive(&mut self) -> Result<&File, ArchiveError> {
        let file = match (self.archive.take(), &self.declared.origin) {
            (Some(file), _) => file,
            (None, Origin::File { path, sha256 }) => open_archive(path, sha256.as_deref())?,
            (None, Origin::Download(download)) => {
                let refusal = "the download is larger than `max_mb`; check `url`";
                let mut capped =
                    Capped { to: self.scratch_file()?, room: self.declared.bytes_max, refusal };
                download.write_to(&mut capped, &self.cx.cancel)?;
                capped.to
            }
        };
        Ok(self.archive.insert(file))
    }

    /// A file without a name. `/tmp` would often keep it in memory.
    fn scratch_file(&self) -> Result<File, ArchiveError> {
        tempfile::tempfile_in(&self.cx.state_dir).map_err(ArchiveError::at(&self.cx.state_dir))
    }

    fn open_root(&self) -> io::Result<Root> {
        let path = &self.declared.path;
        Root::of(ConfinedPath { path, within: self.cx.within.as_deref() }.directory(path)?)
    }

    /// Creates the directory itself, and describes the change.
    fn converge_directory(&self, ids: Ids) -> io::Result<Option<String>> {
        if self.declared.path.is_symlink() {
            return Ok(None);
        }

        let mut fields = Fields::from([
            ("state", Value::Str("exists".to_owned())),
            ("parents", Value::Bool(true)),
        ]);
        fields.extend(ids.uid.map(|uid| ("owner", Value::Str(uid.to_string()))));
        fields.extend(ids.gid.map(|gid| ("group", Value::Str(gid.to_string()))));
        let outcome = run_for(&format!("{}/", self.declared.path.display()), &fields, self.cx);
        Ok(outcome.map_err(io::Error::other)?.status_text())
    }

    fn perform(&self, root: &mut Root, plan: &Plan<'_>) -> Result<(), ArchiveError> {
        for path in plan.removals.iter().rev() {
            remove(root, path).map_err(ArchiveError::at(path))?;
        }
        root.forget();

        let mut files: HashMap<usize, Vec<&Step<'_>>> = HashMap::new();
        for step in plan.steps.iter().filter(|step| step.action != Action::Keep) {
            match step.item {
                Item::File { entry, .. } if step.writes() => {
                    files.entry(*entry).or_default().push(step)
                }
                _ => perform_without_content(root, step).map_err(ArchiveError::at(step.path))?,
            }
        }
        match &self.archive {
            Some(archive) if !files.is_empty() => self.write_files(archive, root, files),
            _ => Ok(()),
        }
    }

    /// `files` has the steps that need the content of each entry.
    fn write_files(
        &self,
        archive: &File,
        root: &mut Root,
        mut files: HashMap<usize, Vec<&Step<'_>>>,
    ) -> Result<(), ArchiveError> {
        let mut scratch = self.scratch_file()?;
        let mut batch = Vec::new();
        let reader = ArchiveReader::new(self.declared.bytes_max, &self.cx.cancel);
        reader.each_entry(archive, &mut |entry, content| {
            let Some(steps) = files.remove(&entry.number) else { return Ok(()) };
            scratch.set_len(0)?;
            scratch.rewind()?;
            io::copy(content, &mut scratch)?;
            scratch.rewind()?;
            if digest_of(&scratch)? != steps[0].item.token() {
                return Err(ArchiveError::Changed);
            }

            for step in steps {
                batch.push(
                    self.stage(root, step, &mut scratch).map_err(ArchiveError::at(step.path))?,
                );
            }
            Ok(())
        })?;
        if !files.is_empty() {
            return Err(ArchiveError::Changed);
        }

        // One batch for all, so that a full disk leaves no mixture of two releases.
        for result in staged::put_all(batch)? {
            result?;
        }
        Ok(())
    }

    fn stage(&self, root: &mut Root, step: &Step<'_>, content: &mut File) -> io::Result<Staged> {
        let path = &self.declared.path.join(step.path);
        let place = root.at(step.path)?;
        if step.action == Action::Overwrite {
            self.cx.outbox.replaced(OldFile::new(place.open().ok(), Vec::new()).finish(path, true));
        }

        content.rewind()?;
        let bytes = content.metadata()?.len();
        let filling = Filling::File { file: content, bytes, cancel: &self.cx.cancel };
        let at = ConfinedPath { path, within: self.cx.within.as_deref() };
        Staged::write((&place, at), filling, step.first_rights, None, &MoveAnnouncer::default())
    }
}

fn open_archive(path: &Path, sha256: Option<&str>) -> Result<File, ArchiveError> {
    let opened = unless_gone(open_source(path)).map_err(ArchiveError::at(path))?;
    let Some((file, found)) = opened else {
        let source = path.display();
        return Err(ArchiveError::Lacking(format!("{source} does not exist; check `source`")));
    };
    if !found.is_file() {
        return Err(ArchiveError::UnknownFormat);
    }

    if let Some(sha256) = sha256 {
        let found = digest_of(&file)?;
        if found != sha256 {
            return Err(ArchiveError::Digest(found));
        }
    }
    Ok(file)
}

fn remove(root: &mut Root, path: &Path) -> io::Result<()> {
    let place = root.at(path)?;
    match place.look()?.map(|found| found.sort) {
        Some(EntryKind::Directory) => place.remove_directory(),
        Some(_) => place.remove_file(),
        None => Ok(()),
    }
}

/// Creates a directory or a link, or corrects an owner and a mode.
fn perform_without_content(root: &mut Root, step: &Step<'_>) -> io::Result<()> {
    let place = root.at(step.path)?;
    let Rights { ids, mode } = step.first_rights;
    if !step.writes() {
        place.chown(step.rights.ids)?;
        return step.rights.mode.map_or(Ok(()), |mode| place.set_mode(mode));
    }
    if let Item::Link { target } = step.item {
        return place.link(target, ids, || Ok(()));
    }

    // Another archive may be creating the same directory.
    match place.make_directory(ids, None) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
        made => made?,
    }
    let inherited = place.look()?.map_or(0, |found| found.attributes.mode & SET_ID_BITS);
    mode.map_or(Ok(()), |mode| place.set_mode(mode | inherited))
}
