//! Makes the changes of a plan. All files are written under temporary names before the first one
//! is replaced, so that a full disk leaves no mixture of two releases. No link is followed.

use std::collections::{HashMap, VecDeque};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::error::ArchiveError;
use super::formats::ArchiveReader;
use super::item::{Item, Token};
use super::manifest::Record;
use super::plan::{Action, Plan, Step};
use super::spool::Spool;
use super::{Declaration, sparse, survey};
use crate::builtin::file::tree_permissions::unless_gone;
use crate::kind::Context;
use crate::shared::paths::entry::{DirEntry, EntryKind, Filling, set_file_time};
use crate::shared::paths::root::Root;
use quorate_base::disk::{CHANGES, Places};
use quorate_machine::attributes::Capabilities;
use quorate_machine::cancellation::fail_if_cancelled;
use quorate_machine::permissions::{SET_ID_BITS, WantedPermissions};
use quorate_machine::replaced::OldFile;

/// Up to this many files are synced one by one. For more, the list of their paths is not worth it.
const SINGLE_SYNCS_MAX: usize = 32;

/// Changes one directory. If it is dropped early, it removes its temporary files.
pub(super) struct Writer<'a> {
    declared: &'a Declaration,
    cx: &'a Context,
    root: Root,
    records: &'a mut [Record],
    drafts: VecDeque<Draft<'a>>,
}

/// A complete file under a temporary name.
struct Draft<'a> {
    step: &'a Step,
    name: PathBuf,
}

impl<'a> Writer<'a> {
    pub(super) fn new(
        declared: &'a Declaration,
        cx: &'a Context,
        root: Root,
        records: &'a mut [Record],
    ) -> Self {
        Writer { declared, cx, root, records, drafts: VecDeque::new() }
    }

    /// The content of a file comes from the spool if that has it, and otherwise from the archive.
    pub(super) fn perform(
        mut self,
        plan: &'a Plan,
        spool: Option<Spool>,
        archive: Option<&File>,
    ) -> Result<(), ArchiveError> {
        let (in_the_way, obsolete): (Vec<usize>, Vec<usize>) =
            plan.removals.iter().partition(|index| self.records[**index].is_directory());
        remove_all(&mut self.root, self.records, &in_the_way, self.cx)?;
        self.each_step(plan.steps.iter(), make_directory)?;

        let rest = self.draft_from_spool(plan, spool)?;
        if !rest.is_empty() {
            self.draft_from_archive(archive.ok_or(ArchiveError::Changed)?, rest)?;
        }
        self.sync_drafts()?;

        remove_all(&mut self.root, self.records, &obsolete, self.cx)?;
        self.put_drafts()?;
        // A directory gets its time after its content.
        self.each_step(plan.steps.iter().rev(), finish)
    }

    fn each_step(
        &mut self,
        steps: impl Iterator<Item = &'a Step>,
        act: fn(&mut Root, &mut Record, &Step) -> io::Result<()>,
    ) -> Result<(), ArchiveError> {
        for step in steps {
            let record = &mut self.records[step.index];
            act(&mut self.root, record, step).map_err(ArchiveError::at(&record.path))?;
        }
        Ok(())
    }

    /// Returns the steps whose content the spool lacks, by their entries. The spool ends here,
    /// before a sync could write it to the disk.
    fn draft_from_spool(
        &mut self,
        plan: &'a Plan,
        mut spool: Option<Spool>,
    ) -> Result<HashMap<usize, Vec<&'a Step>>, ArchiveError> {
        let mut rest: HashMap<usize, Vec<&Step>> = HashMap::new();
        for step in plan.steps.iter().filter(|step| step.writes()) {
            let Some(Item::File { entry, bytes, holes, .. }) = self.records[step.index].item else {
                continue;
            };
            let Some(spool) = spool.as_mut().filter(|spool| spool.size_of(entry) == bytes) else {
                rest.entry(entry).or_default().push(step);
                continue;
            };

            let file = self.begin_draft(step)?;
            let written = spool.copy(entry, &file, holes > 0);
            self.end_draft(step, &file, written)?;
        }
        Ok(rest)
    }

    fn draft_from_archive(
        &mut self,
        archive: &File,
        mut wanted: HashMap<usize, Vec<&'a Step>>,
    ) -> Result<(), ArchiveError> {
        let reader = ArchiveReader::new(self.declared.bytes_max, &self.cx.cancel);
        reader.each_entry(archive, &mut |entry, content| {
            // An entry has several steps if it has hard links.
            let Some(steps) = wanted.remove(&entry.number) else { return Ok(()) };
            let files: Vec<File> =
                steps.iter().map(|step| self.begin_draft(step)).collect::<Result<_, _>>()?;
            let item = self.records[steps[0].index].item.as_ref();
            let has_holes = item.is_some_and(Item::has_holes);
            let mut written = Ok(());
            let token = Token::of_content(content, &mut |chunk| {
                if written.is_ok() {
                    written =
                        files.iter().try_for_each(|file| sparse::append(file, chunk, has_holes));
                }
            })?;

            for (step, file) in steps.into_iter().zip(&files) {
                let record = &mut self.records[step.index];
                if record.token() != Some(token) {
                    return Err(ArchiveError::Changed);
                }
                record.modified = entry.modified;
                self.end_draft(step, file, std::mem::replace(&mut written, Ok(())))?;
            }
            Ok(())
        })?;

        if wanted.is_empty() { Ok(()) } else { Err(ArchiveError::Changed) }
    }

    fn begin_draft(&mut self, step: &'a Step) -> Result<File, ArchiveError> {
        fail_if_cancelled(&self.cx.cancel)?;
        let path = &self.records[step.index].path;
        let place = self.root.at(path).map_err(ArchiveError::at(path))?;
        let draft =
            place.draft(Filling::Bytes(&[]), step.first_rights, step.action == Action::Create);
        let (temporary, file) = draft.map_err(ArchiveError::at(path))?;

        self.drafts.push_back(Draft { step, name: temporary.leave() });
        Ok(file)
    }

    fn end_draft(
        &mut self,
        step: &Step,
        file: &File,
        written: io::Result<()>,
    ) -> Result<(), ArchiveError> {
        let Record { path, modified, .. } = &self.records[step.index];
        written.map_err(ArchiveError::at(path))?;
        // The draft had the capabilities of the old file, but the write has cleared them.
        if step.action != Action::Create
            && let Ok(old) = self.root.at(path).and_then(|place| place.handle())
        {
            let carried = Capabilities::of(&old).and_then(|found| found.put_on(file));
            carried.map_err(ArchiveError::at(path))?;
        }
        modified.map_or(Ok(()), |time| set_file_time(file, time)).map_err(ArchiveError::at(path))
    }

    fn sync_drafts(&self) -> io::Result<()> {
        let mut places = Places::default();
        let mut last_directory = None;
        for Draft { step, name } in &self.drafts {
            let directory = self.records[step.index].path.parent().unwrap_or(Path::new(""));
            if self.drafts.len() <= SINGLE_SYNCS_MAX {
                places.add_content(&self.declared.path.join(directory).join(name));
            } else if last_directory.replace(directory) != Some(directory) {
                // Any directory may be on a file system of its own.
                places.add_tree(&self.declared.path.join(directory));
            }
        }
        places.sync()
    }

    fn put_drafts(&mut self) -> Result<(), ArchiveError> {
        while let Some(Draft { step, name }) = self.drafts.pop_front() {
            let record = &self.records[step.index];
            let put = || {
                let place = self.root.at(&record.path)?;
                if step.action == Action::Overwrite {
                    let old = OldFile::new(place.open().ok(), Vec::new());
                    self.cx
                        .outbox
                        .replaced(old.finish(&self.declared.path.join(&record.path), true));
                }
                place.put_synced(name)?;
                stamp_if_untouched(place, record)
            };
            let stamp = put().map_err(ArchiveError::at(&record.path))?;
            self.records[step.index].stamp = stamp;
        }
        Ok(())
    }
}

impl Drop for Writer<'_> {
    fn drop(&mut self) {
        for Draft { step, name } in &self.drafts {
            let path = self.records[step.index].path.with_file_name(name);
            drop(self.root.at(&path).and_then(|place| place.remove_file()));
        }
        CHANGES.places().add_tree(&self.declared.path);
    }
}

/// The stamp of a file that has just got the time of its item. A later write has changed that time.
fn stamp_if_untouched(place: DirEntry<'_>, record: &Record) -> io::Result<Option<u64>> {
    let Some((info, token)) = place.look()?.zip(record.token()) else { return Ok(None) };
    let is_untouched = Some(info.modified) == record.modified && survey::is_settled(&info);
    Ok(survey::stamp(&info, token).filter(|_| is_untouched))
}

/// Removes the paths at these positions. The application may have written since the survey, so a
/// file with another stamp stays, and so does a directory with new content.
pub(super) fn remove_all(
    root: &mut Root,
    records: &[Record],
    positions: &[usize],
    cx: &Context,
) -> Result<(), ArchiveError> {
    for record in positions.iter().rev().map(|index| &records[*index]) {
        fail_if_cancelled(&cx.cancel)?;
        unless_gone(remove(root, record)).map_err(ArchiveError::at(&record.path))?;
    }
    root.forget();
    Ok(())
}

fn remove(root: &mut Root, record: &Record) -> io::Result<()> {
    let place = root.at(&record.path)?;
    let Some(info) = place.look()? else { return Ok(()) };
    let removed = match info.sort {
        EntryKind::Directory => place.remove_directory(),
        EntryKind::File if !survey::is_unchanged(place, record, &info)? => Ok(()),
        _ => place.remove_file(),
    };
    match removed.as_ref().map_err(io::Error::kind) {
        Err(ErrorKind::DirectoryNotEmpty | ErrorKind::ResourceBusy) => Ok(()),
        _ => removed,
    }
}

fn make_directory(root: &mut Root, record: &mut Record, step: &Step) -> io::Result<()> {
    if !step.writes() || !record.is_directory() {
        return Ok(());
    }

    let place = root.at(&record.path)?;
    let WantedPermissions { ids, mode } = step.first_rights;
    match place.make_directory(ids, None) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => return Ok(()),
        made => made?,
    }

    let now = place.look()?.map_or(0, |found| found.attributes.mode);
    let mode = mode.map(|mode| mode | (now & SET_ID_BITS)).filter(|mode| *mode != now);
    mode.map_or(Ok(()), |mode| place.set_mode(mode))
}

/// Does all that needs no content: it makes a link, and sets an owner, a mode or a time.
fn finish(root: &mut Root, record: &mut Record, step: &Step) -> io::Result<()> {
    let is_file = matches!(record.item, Some(Item::File { .. }));
    let needs_time = step.retimes || (step.writes() && !is_file);
    if !needs_time && step.action != Action::Correct {
        return Ok(());
    }

    let place = root.at(&record.path)?;
    if step.action == Action::Correct {
        place.chown(step.rights.ids)?;
        step.rights.mode.map_or(Ok(()), |mode| place.set_mode(mode))?;
    } else if step.writes()
        && let Some(Item::Link { target }) = &record.item
    {
        place.link(target, step.first_rights.ids, || Ok(()))?;
    }

    let Some(time) = record.modified.filter(|_| needs_time) else { return Ok(()) };
    let was_stamped = is_file
        && place.look()?.is_some_and(|info| survey::stamped_token(record, &info) == record.token());
    place.set_time(time)?;
    if was_stamped {
        record.stamp = stamp_if_untouched(place, record)?;
    }
    Ok(())
}
