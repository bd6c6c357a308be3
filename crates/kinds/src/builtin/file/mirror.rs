//! Copies the content of a directory, and removes entries that should not be in the copy.
//!
//! A run changes nothing if the source is missing or overlaps the destination. It also changes
//! nothing if `purge` is set and the source is empty, because the purge would remove everything.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;

use super::spared::Spared;
use super::tree::{self, Form, Found, Step, Terms, Thing, Want};
use super::undo::Intent;
use super::{copied_mode, staged};
use crate::kind::refreshes::await_records;
use crate::kind::{Preview, unpacked_archives};
use crate::ledger::snapshot::DIRECTORY;
use crate::shared::paths::entry::{DirEntry, EntryInfo, EntryKind, Filling, Unsteady};
use crate::shared::paths::job::{FileJob, Trouble};
use crate::shared::paths::root::{ENTRIES_MAX, Root};
use crate::shared::paths::snapshot::{digest_of, link_token};
use quorate_base::disk::Survives;
use quorate_machine::confine::ConfinedPath;
use quorate_machine::directory::missing;
use quorate_machine::os_error::reason;
use quorate_machine::own_moves::MoveAnnouncer;
use quorate_machine::permissions::{Ids, WantedPermissions};
use quorate_machine::replaced::{OldFile, read_content};
use quorate_machine::staged::Staged;

/// A source directory and its entries.
pub(super) struct Source {
    path: PathBuf,
    root: Root,
    wants: BTreeMap<PathBuf, Want>,
    /// The metadata that each file had when its digest was taken for the ledger.
    digested: BTreeMap<PathBuf, EntryInfo>,
    /// The permissions of the directory itself.
    pub(super) mode: u32,
}

impl Source {
    /// Lists a source directory. If the directory is missing, the error is [`Trouble::Lacking`].
    pub(super) fn open(path: &Path, job: &FileJob<'_>) -> Result<Self, Trouble> {
        let shown = format!("{}/", path.display());
        let cannot = |error: io::Error| match error.kind() {
            ErrorKind::NotFound => Trouble::Lacking(format!(
                "the source {shown} does not exist; create it, or name another `source`"
            )),
            ErrorKind::NotADirectory => Trouble::Failed(format!(
                "the source {shown} is not a directory; name a directory. To copy a single file, \
                 remove the final slash from `source` and from the resource's path"
            )),
            _ => Trouble::Failed(format!("cannot read the source {shown}: {}", reason(&error))),
        };
        let mut root = Root::source(path).map_err(cannot)?;
        let mode = fs::metadata(path).map_err(cannot)?.mode();
        let wants = list_source(path, &mut root, job)?;
        Ok(Source { path: path.to_path_buf(), root, wants, digested: BTreeMap::new(), mode })
    }

    fn digest(&mut self, path: &Path) -> io::Result<String> {
        let file = self.root.at(path)?.open()?;
        self.digested.insert(path.to_owned(), EntryInfo::of_file(&file)?);
        digest_of(file)
    }

    fn has_changed_since_digest(&mut self, path: &Path) -> bool {
        let Some(before) = self.digested.get(path) else { return false };
        let Ok(Some(now)) = self.root.at(path).and_then(|place| place.look()) else { return false };
        (now.identity, now.bytes, now.changed) != (before.identity, before.bytes, before.changed)
    }

    /// Opens a file to copy it, and returns the size that the copy must have.
    fn open_file(&mut self, path: &Path) -> io::Result<(File, u64)> {
        let file = self.root.at(path)?.open()?;
        let bytes = match self.digested.get(path) {
            Some(digested) => digested.bytes,
            None => file.metadata()?.len(),
        };
        Ok((file, bytes))
    }
}

/// The wanted content of a directory.
pub(super) struct Mirror<'a> {
    pub(super) path: &'a Path,
    /// The managed directory, if it exists.
    pub(super) place: Option<DirEntry<'a>>,
    pub(super) source: Option<Source>,
    pub(super) purge: bool,
    pub(super) force: bool,
    pub(super) ids: Ids,
}

impl Mirror<'_> {
    /// Compares the directory with its wanted content, and corrects it unless this is a dry run.
    /// Returns a description of the changes. A directory that does not exist yet counts as empty.
    pub(super) fn run(mut self, job: &FileJob<'_>) -> Result<String, Trouble> {
        let nothing = BTreeMap::new();
        self.refuse()?;
        let mut others = if self.purge || self.force {
            managed_below(self.path, job.managed.paths())
        } else {
            lexically_below(self.path, job.managed.paths())
        };
        others.extend(self.paths_of_archives(job));
        // A file here may belong to an export that has not arrived yet. So skip the purge while
        // exports are missing. Once all exports have arrived, the agent runs this resource again.
        let purge = self.purge && job.managed.is_whole();
        let mut terms =
            Terms { purge, force: self.force, ids: self.ids, others, ..Terms::default() };
        if purge {
            // Do not purge the files that another resource copies here. Otherwise, that resource
            // would copy them again after each purge.
            terms.spared = managed_below(self.path, job.managed.copies());
        }
        let cannot = |error| failed(self.path, "access", &error);
        let root = self.place.map(|place| place.enter().and_then(Root::of));
        let mut root = root.transpose().map_err(cannot)?;
        let found = match &mut root {
            Some(root) => list_there(self.path, root, self.source.as_mut(), &terms, job)?,
            None => BTreeMap::new(),
        };
        let wants = self.source.as_ref().map_or(&nothing, |source| &source.wants);
        terms.widened = widened_paths(self.path, &found, wants, &terms, job);
        let plan = |terms: &Terms| {
            tree::plan(&found, wants, terms).map_err(|problem| {
                Trouble::Failed(format!("{} {problem}", self.path.join(problem.path()).display()))
            })
        };
        let mut steps = plan(&terms)?;
        if purge {
            let spared = Spared::of(job.state_dir, self.path);
            if job.managed.is_sure() {
                spared.forget();
            } else {
                terms.spared.extend(spared.paths(&steps, job.apply)?);
                steps = plan(&terms)?;
            }
        }
        if let (Some(root), Some(source)) = (&mut root, &mut self.source) {
            record(self.path, root, source, (&steps, &terms), job)?;
        }
        if job.apply && !steps.is_empty() && job.announce_change() {
            await_records().map_err(Trouble::Failed)?;
        }
        let mut batch = Vec::new();
        for step in &steps {
            job.go_on()?;
            let whole = self.path.join(step.path());
            let is_write = matches!(step, Step::Write { .. });
            // A new mode of a directory could keep the batch out of it.
            let is_above = |staged: &Staged| staged.path().starts_with(&whole);
            if batch.len() >= quorate_machine::staged::BATCH
                || (!is_write && batch.iter().any(is_above))
            {
                put_batch(self.path, std::mem::take(&mut batch), job)?;
            }
            // An undo would take a content that the ledger does not know for the work of others.
            if let (true, Some(root), Some(source)) = (is_write, &mut root, &mut self.source)
                && source.has_changed_since_digest(step.path())
            {
                record_path(self.path, root, source, (step.path(), Some(step)), &terms, job)?;
                await_records().map_err(Trouble::Failed)?;
            }
            if let (true, Some(root), Some(source)) = (job.apply, &mut root, &mut self.source)
                && let Some(staged) = stage(root, source, (step, &whole), job)
                    .map_err(|error| explain(self.path, step, &error, job))?
            {
                batch.push(staged);
                continue;
            }
            if let Some(previews) = job.outbox.previews()
                && let Some(preview) = preview(step, &whole, self.source.as_ref())
            {
                previews.add(preview);
            }
            let old = root.as_mut().and_then(|root| old_file(root, self.source.as_ref(), step));
            if let (true, Some(root)) = (job.apply, &mut root) {
                perform(root, self.source.as_mut(), step, job)
                    .map_err(|error| explain(self.path, step, &error, job))?;
                log_removal(self.path, step, "removed");
            } else {
                log_removal(self.path, step, "would remove");
            }
            if let Some((path, old)) = old {
                job.outbox.replaced(old.finish(&self.path.join(path), job.apply));
            }
        }
        put_batch(self.path, batch, job)?;
        Ok(tree::describe(&steps))
    }

    /// The relative paths that belong to archives, by the rule in [`super::overrides`].
    fn paths_of_archives(&self, job: &FileJob<'_>) -> Vec<PathBuf> {
        let copies =
            |path: &Path| self.source.as_ref().is_some_and(|it| it.wants.contains_key(path));
        let counts = |directory: &Path| match directory.strip_prefix(self.path) {
            _ if directory == self.path => self.purge,
            Ok(below) => copies(below),
            Err(_) => self.path.starts_with(directory) && self.purge && self.source.is_none(),
        };

        let mut paths = Vec::new();
        for archive in unpacked_archives(job.in_graph, job.state_dir, &|_, path| counts(path)) {
            let is_closer = !self.path.starts_with(archive.directory());
            for path in archive.paths() {
                if let Ok(below) = path.strip_prefix(self.path)
                    && (is_closer || !copies(below))
                {
                    paths.push(below.to_owned());
                }
            }
        }
        paths
    }

    /// Fails if the source and the managed directory overlap, which means that one is inside the
    /// other. With an overlap, the copy would grow forever, or a purge would remove the source.
    /// Also fails if `purge` is set and the source is empty.
    fn refuse(&self) -> Result<(), Trouble> {
        let Some(source) = &self.source else { return Ok(()) };
        let shown = source.path.display();
        if self.purge && source.wants.is_empty() {
            return Err(Trouble::Failed(format!(
                "the source {shown}/ is empty, and `purge` would remove everything; add files to \
                 the source, or remove `purge`"
            )));
        }
        if let (Ok(from), Ok(to)) = (fs::canonicalize(&source.path), fs::canonicalize(self.path))
            && (from.starts_with(&to) || to.starts_with(&from))
        {
            return Err(Trouble::Failed(format!(
                "the source {shown}/ overlaps the managed directory; neither may be inside the \
                 other"
            )));
        }
        Ok(())
    }
}

/// The private copies below `base` that take the wider mode of their source.
fn widened_paths(
    base: &Path,
    found: &BTreeMap<PathBuf, Found>,
    wants: &BTreeMap<PathBuf, Want>,
    terms: &Terms,
    job: &FileJob<'_>,
) -> BTreeSet<PathBuf> {
    let mut widened = BTreeSet::new();
    for (path, want) in wants {
        let Some(Found { thing, attributes }) = found.get(path) else { continue };
        let (now, copied) = (attributes.mode & tree::COPIED_BITS, want.mode & tree::COPIED_BITS);
        let stays = matches!(
            (thing, &want.form),
            (Thing::File { .. }, Form::File) | (Thing::Directory { .. }, Form::Directory)
        );
        if now == copied || !stays || terms.others.contains(path) {
            continue;
        }

        let whole = base.join(path);
        copied_mode::note_change(&whole, now, copied, job);
        if copied_mode::may_widen(&whole, now, copied, job) {
            widened.insert(path.clone());
        }
    }
    widened
}

/// The paths below `path` that other resources manage. Symbolic links are not resolved.
fn lexically_below(path: &Path, managed: &BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
    let below = managed.range(path.to_path_buf()..);
    below
        .take_while(|one| one.starts_with(path))
        .filter_map(|one| one.strip_prefix(path).ok())
        .filter(|below| !below.is_empty())
        .map(Path::to_path_buf)
        .collect()
}

/// Finds the files in a directory tree that are managed by other resources. Returns their paths
/// relative to `path`, the root of the tree. Unlike [`lexically_below`], also finds paths that lead
/// into the tree through symbolic links.
pub(super) fn managed_below(path: &Path, managed: &BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
    let mut all = lexically_below(path, managed);
    let Ok(real) = fs::canonicalize(path) else { return all };
    let mut parent: Option<(&Path, Option<PathBuf>)> = None;
    for one in managed {
        let (Some(directory), Some(name)) = (one.parent(), one.file_name()) else { continue };
        if parent.as_ref().is_none_or(|(known, _)| *known != directory) {
            parent = Some((directory, fs::canonicalize(directory).ok()));
        }
        if let Some((_, Some(directory))) = &parent
            && let Ok(below) = directory.strip_prefix(&real)
        {
            all.insert(below.join(name));
        }
    }
    all
}

fn list_source(
    base: &Path,
    root: &mut Root,
    job: &FileJob<'_>,
) -> Result<BTreeMap<PathBuf, Want>, Trouble> {
    let mut wants = BTreeMap::new();
    let mut directories = vec![PathBuf::new()];
    while let Some(directory) = directories.pop() {
        job.go_on()?;
        let cannot = |path: &Path, error: io::Error| failed(&base.join(path), "read", &error);
        for name in root.names(&directory).map_err(|error| cannot(&directory, error))? {
            let path = directory.join(name);
            let place = root.at(&path).map_err(|error| cannot(&path, error))?;
            let Some(seen) = place.look().map_err(|error| cannot(&path, error))? else { continue };
            let form = match seen.sort {
                EntryKind::File => Form::File,
                EntryKind::Directory => Form::Directory,
                EntryKind::Link => {
                    Form::Link(place.target().map_err(|error| cannot(&path, error))?.into())
                }
                EntryKind::Special => {
                    return Err(Trouble::Failed(format!(
                        "{} is a device, socket or pipe, which cannot be copied; remove it from \
                         the source",
                        base.join(&path).display()
                    )));
                }
            };
            if form == Form::Directory {
                directories.push(path.clone());
            }
            let want = Want { form, mode: seen.attributes.mode, bytes: seen.bytes };
            wants.insert(path, want);
            bounded(base, wants.len())?;
        }
    }
    Ok(wants)
}

fn bounded(base: &Path, entries: usize) -> Result<(), Trouble> {
    if entries <= ENTRIES_MAX {
        return Ok(());
    }
    Err(Trouble::Failed(format!(
        "{}/ has more than {ENTRIES_MAX} entries; split it into several resources",
        base.display()
    )))
}

/// Lists the existing entries of the managed directory. Descends into a subdirectory in two cases:
/// the source has the same subdirectory, or another resource manages a path inside it.
fn list_there(
    base: &Path,
    root: &mut Root,
    mut source: Option<&mut Source>,
    terms: &Terms,
    job: &FileJob<'_>,
) -> Result<BTreeMap<PathBuf, Found>, Trouble> {
    let mut found = BTreeMap::new();
    let mut directories = vec![PathBuf::new()];
    while let Some(directory) = directories.pop() {
        job.go_on()?;
        let cannot = |path: &Path, error: io::Error| failed(&base.join(path), "read", &error);
        for name in root.managed_names(&directory).map_err(|error| cannot(&directory, error))? {
            let path = directory.join(name);
            let want = source.as_deref().and_then(|source| source.wants.get(&path)).cloned();
            if want.is_none() && !terms.purge {
                continue;
            }
            let place = root.at(&path).map_err(|error| cannot(&path, error))?;
            let Some(seen) = place.look().map_err(|error| cannot(&path, error))? else { continue };
            let wanted = want.as_ref().is_some_and(|want| want.form == Form::Directory);
            let thing = match seen.sort {
                EntryKind::Special => Thing::Special,
                // Mount points must not be removed, so detect them. Most mount points have a
                // different device number than `root`. A bind mount may have the same number, so
                // also call `is_mount`. A directory that also exists in the source (`wanted`) is
                // never removed, so it does not need that call.
                EntryKind::Directory => {
                    let other = seen.identity.0 != root.device;
                    let mut bound = || root.is_mount(&path).map_err(|error| cannot(&path, error));
                    Thing::Directory { mount: other || (!wanted && bound()?) }
                }
                EntryKind::Link => {
                    Thing::Link(place.target().map_err(|error| cannot(&path, error))?.into())
                }
                EntryKind::File => {
                    let source = source.as_deref_mut();
                    let same = same(root, source, &path, seen, want.as_ref(), job);
                    Thing::File { same: same.map_err(|error| cannot(&path, error))? }
                }
            };
            if matches!(thing, Thing::Directory { mount } if wanted || !mount)
                && (wanted || terms.holds_others(&path))
            {
                directories.push(path.clone());
            }
            found.insert(path, Found { thing, attributes: seen.attributes });
            bounded(base, found.len())?;
        }
    }
    Ok(found)
}

/// Whether a file has the same content as its source.
fn same(
    root: &mut Root,
    source: Option<&mut Source>,
    path: &Path,
    seen: EntryInfo,
    want: Option<&Want>,
    job: &FileJob<'_>,
) -> io::Result<bool> {
    let (Some(source), Some(want)) = (source, want) else { return Ok(true) };
    if want.form != Form::File || want.bytes != seen.bytes {
        return Ok(false);
    }
    let mut original = source.root.at(path)?.open()?;
    root.at(path)?.equals(&mut original, seen.bytes, job.cancel)
}

/// Writes the entries of the ledger for all that the source has. Purged files get none.
fn record(
    base: &Path,
    root: &mut Root,
    source: &mut Source,
    (steps, terms): (&[Step], &Terms),
    job: &FileJob<'_>,
) -> Result<(), Trouble> {
    if job.recorder.is_none() {
        return Ok(());
    }
    let steps: BTreeMap<&Path, &Step> = steps.iter().map(|step| (step.path(), step)).collect();
    let own_paths = source.wants.keys().filter(|path| !terms.others.contains(*path));
    for path in Vec::from_iter(own_paths.cloned()) {
        job.go_on()?;
        record_path(base, root, source, (&path, steps.get(&*path).copied()), terms, job)?;
    }
    Ok(())
}

/// Writes the entries for one path of the source, with the step that changes it.
fn record_path(
    base: &Path,
    root: &mut Root,
    source: &mut Source,
    (path, step): (&Path, Option<&Step>),
    terms: &Terms,
    job: &FileJob<'_>,
) -> Result<(), Trouble> {
    let Some(recorder) = job.recorder else { return Ok(()) };
    let whole = &base.join(path);
    let new = match step {
        Some(Step::MakeDirectory(..)) => Some(DIRECTORY.to_owned()),
        Some(Step::Link { target, .. }) => Some(link_token(target.as_os_str())),
        Some(Step::Write { .. }) => {
            let digest = source.digest(path);
            Some(digest.map_err(|error| failed(&source.path.join(path), "read", &error))?)
        }
        _ => None,
    };
    let place = match root.at(path) {
        Err(error) if missing(&error) => None,
        place => Some(place.map_err(|error| failed(whole, "read", &error))?),
    };

    let want = &source.wants[path];
    let now = place.as_ref().and_then(|place| place.look().ok()?).map(|seen| seen.attributes.mode);
    let mode = now.map_or(want.mode & tree::COPIED_BITS, |now| terms.copied_mode(path, want, now));
    let mode = (!matches!(want.form, Form::Link(_))).then_some(mode);
    let rights = WantedPermissions { ids: terms.ids, mode };
    let intent =
        Intent { path: whole, place, rights, has_content: want.form != Form::Directory, new };
    intent.record(recorder, job.state_dir).map_err(Trouble::Failed)
}

/// The content that a step would leave in the file at `whole`.
fn preview(step: &Step, whole: &Path, source: Option<&Source>) -> Option<Preview> {
    match step {
        Step::Write { path, rights, .. } => {
            let source = source?.path.join(path);
            let (content, mode) = (read_content(&source), rights.mode);
            Some(Preview { path: whole.to_owned(), content, mode, sources: vec![source] })
        }
        Step::Remove(_) if whole.symlink_metadata().ok()?.is_file() => {
            Some(Preview::of(whole, b""))
        }
        _ => None,
    }
}

/// The existing file whose content the step replaces, with its path in the directory.
fn old_file<'s>(
    root: &mut Root,
    source: Option<&Source>,
    step: &'s Step,
) -> Option<(&'s Path, OldFile)> {
    let Step::Write { path, new: false, .. } = step else { return None };
    let file = root.at(path).and_then(|entry| entry.open()).ok();
    Some((path, OldFile::new(file, vec![source?.path.join(path)])))
}

/// Writes the temporary file of a step that has to wait for the disk, if a batch can take it.
fn stage(
    root: &mut Root,
    source: &mut Source,
    (step, whole): (&Step, &Path),
    job: &FileJob<'_>,
) -> io::Result<Option<Staged>> {
    let Step::Write { path, rights, new } = step else { return Ok(None) };
    let place = root.at(path)?;
    if (*new && job.recorder.is_none()) || !staged::fits(&place, whole) {
        return Ok(None);
    }
    let (mut original, bytes) = source.open_file(path)?;
    let filling = Filling::File { file: &mut original, bytes, cancel: job.cancel };
    let at = ConfinedPath { path: whole, within: job.within };
    let sources = (!new).then(|| vec![source.path.join(path)]);
    staged::write((&place, at), filling, *rights, sources, &MoveAnnouncer::default()).map(Some)
}

fn put_batch(base: &Path, batch: Vec<Staged>, job: &FileJob<'_>) -> Result<(), Trouble> {
    if batch.is_empty() {
        return Ok(());
    }
    let paths: Vec<PathBuf> = batch.iter().map(|staged| staged.path().to_owned()).collect();
    let results =
        quorate_machine::staged::put_all(batch).map_err(|error| failed(base, "sync", &error))?;
    let mut outcome = Ok(());
    for (path, result) in paths.iter().zip(results) {
        match result {
            Ok(Some(replaced)) => job.outbox.replaced(replaced),
            Ok(None) => {}
            Err(error) => outcome = outcome.and(Err(failed(path, "write", &error))),
        }
    }
    outcome
}

fn perform(
    root: &mut Root,
    source: Option<&mut Source>,
    step: &Step,
    job: &FileJob<'_>,
) -> io::Result<()> {
    match step {
        Step::RemoveTree(path) => root.remove_tree(path, job.cancel),
        Step::Remove(path) => root.at(path)?.remove_file(),
        Step::MakeDirectory(path, rights) => root.at(path)?.make_directory(rights.ids, rights.mode),
        Step::Write { path, rights, new } => {
            let source = source.ok_or_else(|| io::Error::from(ErrorKind::NotFound))?;
            let (mut original, bytes) = source.open_file(path)?;
            let filling = Filling::File { file: &mut original, bytes, cancel: job.cancel };
            let new = (*new, Survives::Restart);
            root.at(path)?.replace(filling, *rights, new, |_| Ok(()), &MoveAnnouncer::default())
        }
        Step::Link { path, target, ids, .. } => root.at(path)?.link(target, *ids, || Ok(())),
        Step::SetOwner(path, ids) => root.at(path)?.chown(*ids),
        Step::SetMode(path, mode) => root.at(path)?.set_mode(*mode),
    }
}

/// Logs the path if the step is a removal. A run with many steps reports only how many entries it
/// changed. So the operator needs this log to see which files a purge removes.
fn log_removal(base: &Path, step: &Step, verb: &str) {
    let (path, extent) = match step {
        Step::Remove(path) => (path, ""),
        Step::RemoveTree(path) => (path, "/ with all its content"),
        _ => return,
    };
    tracing::debug!("{verb} {}{extent}", base.join(path).display());
}

fn explain(base: &Path, step: &Step, error: &io::Error, job: &FileJob<'_>) -> Trouble {
    job.in_graph.note_failed_write(&base.join(step.path()), error);
    let doing = match step {
        Step::RemoveTree(_) if error.raw_os_error() == Some(Errno::EBUSY as i32) => {
            let path = base.join(step.path());
            return Trouble::Failed(format!(
                "{}/ contains a mounted file system; unmount it first",
                path.display()
            ));
        }
        Step::RemoveTree(_) | Step::Remove(_) => "remove",
        Step::MakeDirectory(..) => "create",
        Step::Write { .. } | Step::Link { .. } => "write",
        Step::SetOwner(..) => "set the owner of",
        Step::SetMode(..) => "set the mode of",
    };
    failed(&base.join(step.path()), doing, error)
}

/// Converts an I/O error into a [`Trouble`]. Some errors suggest that another program changed the
/// tree at the same time. These errors become [`Trouble::Raced`], which makes the caller try again.
fn failed(path: &Path, doing: &str, error: &io::Error) -> Trouble {
    let text = format!("cannot {doing} {}: {}", path.display(), reason(error));
    let raced = [Errno::ENOENT, Errno::ENOTDIR, Errno::EEXIST, Errno::ENOTEMPTY, Errno::ELOOP];
    match error.raw_os_error() {
        Some(code) if raced.contains(&Errno::from_raw(code)) => Trouble::Raced(text),
        _ if Unsteady::is(error) => Trouble::Raced(text),
        _ => Trouble::Failed(text),
    }
}
