//! Records how a path was found, and undoes its changes.
//!
//! A file that the agent has created with its content has only an entry for its existence. So the
//! content stays for as long as any resource needs the file.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use async_trait::async_trait;
use nix::unistd::{getegid, geteuid};

use super::old_source;
use super::tree_permissions::undo::{self as tree, Attribute};
use crate::builtin::pkg::keys::is_source_list;
use crate::builtin::pkg::sources::undo;
use crate::kind::fields::{flag, text};
use crate::kind::{
    self, BlockingUndo, DELETE, Newcomer, PUT_BACK, Passage, Patience, Profile, Room, Undo,
    UndoEffect, UndoJob, VALIDATE,
};
use crate::ledger::snapshot::{DIRECTORY, MISSING, Snapshot};
use crate::ledger::{Claim, Entry, Fate, Ledger, ObjectNotes, Part, Recorder, digest};
use crate::names::ARCHIVE;
use crate::risk::Risk;
use crate::shared::access::{lockout, rules};
use crate::shared::paths::entry::{self, DirEntry, EntryInfo, EntryKind};
use crate::shared::paths::snapshot::digest_of;
use crate::shared::paths::{privacy, private_content};
use quorate_base::disk::RECORDS;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_base::state_file::{self, Survives};
use quorate_machine::atomic_write::explain;
use quorate_machine::directory::{OpenDirectory, missing};
use quorate_machine::os_error::reason;
use quorate_machine::permissions::{Attributes, Ids, WantedPermissions};
use quorate_machine::{path, path_lock, small_file};

const KIND: &str = "file";
/// Only a download has this field.
const CHECKSUM: &str = "sha256";
const OTHERS_READ: u32 = 0o044;
/// The files below these paths are jobs of cron.
const JOBS: [&str; 7] = [
    "/etc/cron.d",
    "/etc/cron.hourly",
    "/etc/cron.daily",
    "/etc/cron.weekly",
    "/etc/cron.monthly",
    "/etc/crontab",
    "/var/spool/cron",
];

fn is_job(path: &Path) -> bool {
    JOBS.iter().any(|jobs| path.starts_with(jobs))
}

/// Whether the undo of this path may end an access or a job, and so does not wait for the site.
pub(crate) fn is_urgent(path: &Path) -> bool {
    lockout::depends_on(path) || is_job(path)
}

/// What a run is about to do with a path.
pub(crate) struct Intent<'a> {
    pub(crate) path: &'a Path,
    /// `None` if the directory is missing.
    pub(crate) place: Option<DirEntry<'a>>,
    pub(crate) rights: WantedPermissions,
    /// Whether the resource decides the content.
    pub(crate) has_content: bool,
    /// The next token of the path, if that changes.
    pub(crate) new: Option<String>,
}

fn attribute(part: &Part, of: Attributes) -> u32 {
    match part {
        Part::Owner => of.uid,
        Part::Group => of.gid,
        _ => of.mode,
    }
}

impl Intent<'_> {
    /// Writes the entries that the path lacks.
    pub(super) fn record(&self, recorder: &Recorder, state_dir: &Path) -> Result<(), String> {
        self.record_with_copy(recorder, state_dir, None)
    }

    /// A `kept` copy of the present file, which may have any size, becomes the original.
    pub(crate) fn record_with_copy(
        &self,
        recorder: &Recorder,
        state_dir: &Path,
        kept: Option<&Path>,
    ) -> Result<(), String> {
        let Some(object) = self.path.to_str() else { return Ok(()) };
        let seen =
            self.place.map_or(Ok(None), |it| it.look()).map_err(|it| self.unreadable(&it))?;
        if seen.is_none() && self.new.is_none() {
            return Ok(());
        }
        let mut notes = recorder.start_notes(object);
        if let Some(entry) = notes.get(&Part::Existence).filter(|entry| entry.owner.has_once())
            && kind::overwrites(&recorder.fields)
        {
            self.spare_work_of_others(entry)?;
            recorder.take_over(entry.n)?;
        }
        let is_first = notes.record_original(KIND, &Part::Existence, seen.is_some());
        if self.new.as_deref() == Some(DIRECTORY) {
            notes.record_new_directory();
        }
        self.note_rights(&mut notes, seen);
        let is_ours = is_first && seen.is_none()
            || notes.get(&Part::Existence).is_some_and(Entry::holds_content);
        // A new directory has no content, unless it takes the place of a file.
        if !self.has_content && (seen.is_none() || self.new.is_none()) {
            return notes.save();
        }
        let part = if is_ours { Part::Existence } else { Part::Content };
        let is_known = notes.get(&part).is_some_and(|entry| {
            let Some(new) = &self.new else { return true };
            let before = entry.before::<Snapshot>().ok();
            let needs_copy = matches!(&before, Some(Snapshot::File { sha256, .. })
                if !has_original(state_dir, entry.n, sha256));
            before.is_some_and(|it| it.token() == *new)
                || entry.written.contains(new) && !needs_copy
        });
        if is_known {
            return notes.save();
        }
        let place = self.place.filter(|_| seen.is_some());
        let (now, content) = Snapshot::at(place).map_err(|error| self.unreadable(&error))?;
        notes.record_original(KIND, &part, &now);
        let Some(new) = &self.new else { return notes.save() };
        notes.record_content_write(&part, &now.token(), new);
        notes.save()?;
        if let (false, Snapshot::File { sha256, .. }) = (is_ours, &now)
            && let Some(entry) = notes.get(&part)
            && entry.before::<Snapshot>()?.token() == *sha256
        {
            let copy = Ledger::original(state_dir, entry.n);
            let saved = match (content, kept) {
                (Some(content), None) => state_file::write(&copy, &content, Survives::Restart),
                (_, Some(kept)) => {
                    state_file::remove(&copy).and_then(|()| link_or_copy(kept, &copy))
                }
                (None, None) => return Ok(()),
            };
            match saved {
                Ok(()) => RECORDS.places().add_entry(&copy),
                Err(_) if recorder.is_collected => {}
                Err(error) => return Err(explain(&copy, &error)),
            }
        }
        Ok(())
    }

    /// Fails if the run would replace what `once` has protected. Once confirmed, the entry has
    /// already passed to the new declaration.
    fn spare_work_of_others(&self, entry: &Entry) -> Result<(), String> {
        let (now, _) = Snapshot::at(self.place).map_err(|error| self.unreadable(&error))?;
        if self.new.is_none() || now == Snapshot::Missing || entry.written.contains(&now.token()) {
            return Ok(());
        }
        Err(format!(
            "{} had `once`, and others have written it; to keep their content, write `once: true` \
             again, or else delete the file",
            self.path.display()
        ))
    }

    fn note_rights(&self, notes: &mut ObjectNotes<'_>, seen: Option<EntryInfo>) {
        let WantedPermissions { ids, mode } = self.rights;
        for (part, wanted) in [(Part::Mode, mode), (Part::Owner, ids.uid), (Part::Group, ids.gid)] {
            let Some(wanted) = wanted else { continue };
            let is_replaced = |it: &EntryInfo| {
                self.new.is_some() && (it.sort != EntryKind::File || !self.has_content)
            };
            let now = seen.filter(|it| !is_replaced(it)).map(|it| attribute(&part, it.attributes));
            notes.record_original(KIND, &part, now);
            notes.record_write(
                &part,
                now.map(|now| now.to_string()).as_deref(),
                &wanted.to_string(),
            );
        }
    }

    fn unreadable(&self, error: &io::Error) -> String {
        format!("cannot read {} for the ledger: {}", self.path.display(), reason(error))
    }
}

/// Some file systems have no hard links.
fn link_or_copy(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::hard_link(from, to).or_else(|_| std::fs::copy(from, to).map(drop))
}

/// Whether entry `n` has its whole original. A power loss may have come before its sync, or the
/// agent that has written it may have been killed.
fn has_original(state_dir: &Path, n: u64, sha256: &str) -> bool {
    let copy = Ledger::original(state_dir, n);
    let is_whole = File::open(&copy).and_then(digest_of).is_ok_and(|found| found == sha256);
    if is_whole {
        RECORDS.places().add_entry(&copy);
    }
    is_whole
}

/// The original of entry `n`, if it fits into memory. Only an archive has larger ones, and it keeps
/// these in another place too.
fn small_original(state_dir: &Path, n: u64) -> Option<Vec<u8>> {
    let copy = Ledger::original(state_dir, n);
    copy.metadata().ok().filter(|found| found.len() <= entry::CONTENT_MAX as u64)?;
    std::fs::read(copy).ok()
}

/// The original content of an entry, unless it has come back to its path.
pub fn unrestored_original(entry: &Entry, state_dir: &Path) -> Option<Vec<u8>> {
    let path = entry.claim.path().filter(|_| entry.claim.aspect == Part::Content)?;
    if entry.adopted || entry.fate == (Fate::Done { changed: true }) {
        return None;
    }
    let content = small_original(state_dir, entry.n)?;
    let is_there = Snapshot::of(path.into()).is_ok_and(|(now, _)| now.token() == digest(&content));
    (!is_there && !content.is_empty()).then_some(content)
}

/// Records the missing directories above a path, which the run is about to create.
pub(crate) fn record_parents(parents: &[&Path], recorder: &Recorder) -> Result<(), String> {
    parents.iter().filter_map(|parent| parent.to_str()).try_for_each(|parent| {
        let mut notes = recorder.start_notes(parent);
        notes.record_original(KIND, &Part::Existence, false);
        notes.record_new_directory();
        notes.save()
    })
}

#[derive(Debug)]
pub(crate) struct Files;

#[async_trait]
impl Undo for Files {
    fn claims(&self, id: &ResourceId, fields: &Fields) -> Vec<Claim> {
        let path = super::path::declared_path(id.name(), fields);
        let has = |name| kind::removes(fields) || fields.contains_key(name);
        let copies = ["source", "template"].into_iter().any(has);
        let replaces = flag(fields, "force") || has("fragments");
        let parts = [
            Some(Part::Existence),
            (copies || replaces || has("content") || has("url")).then_some(Part::Content),
            (copies || has("mode") || has("dirmode")).then_some(Part::Mode),
            has("owner").then_some(Part::Owner),
            has("group").then_some(Part::Group),
            text(fields, "source")
                .filter(|_| path.ends_with('/'))
                .map(|it| Part::Tree(it.to_owned())),
        ];
        let mut parts = Vec::from_iter(parts.into_iter().flatten());
        if super::fields::sets_tree_permissions(fields) {
            parts.extend(Attribute::declared(fields).map(Attribute::part));
        }
        Claim::all(&path::clean(&path), parts)
    }

    fn fields(&self) -> &'static [&'static str] {
        &[VALIDATE, CHECKSUM, "once"]
    }

    fn profile(&self, entry: &Entry) -> Profile {
        let path = Path::new(&entry.claim.object);
        if !entry.is_creation() && entry.claim.aspect != Part::Content {
            return Profile::default();
        }
        let mut profile = if lockout::depends_on(path) {
            Profile::ending_access()
        } else if is_job(path) {
            Profile::waiting_for(Patience::Successor)
        } else {
            Profile::waiting_for(Patience::Site)
        };
        // A new mount would hide the file.
        profile.occupies.extend(path.parent().map(|it| Room::Below(it.to_owned())));
        if is_source_list(path) {
            profile.occupies.push(Room::Sources);
        }
        profile
    }

    fn wants(&self, id: &ResourceId, fields: &Fields) -> Vec<Room> {
        let path = super::path::declared_path(id.name(), fields);
        let is_source = is_source_list(Path::new(&*path)) && !kind::removes(fields);
        if is_source { vec![Room::Sources] } else { Vec::new() }
    }

    async fn is_in_the_way(&self, job: &UndoJob, new: &Newcomer, has_failed: bool) -> bool {
        old_source::is_in_the_way(job, new, has_failed).await
    }

    fn outlasts_resource(&self, entry: &Entry) -> bool {
        privacy::loses_private_mode(entry)
    }

    fn may_restore(&self, id: &ResourceId, fields: &Fields, _: Passage) -> Option<Risk> {
        rules::may_restore_rules(&self.claims(id, fields))
    }

    async fn undo(&self, job: &UndoJob) -> Result<UndoEffect, String> {
        job.blocking(undo_part).await
    }

    fn blocking(&self) -> Option<BlockingUndo> {
        Some(undo_part)
    }
}

fn undo_part(job: &UndoJob) -> Result<UndoEffect, String> {
    let path = Path::new(&job.entry.claim.object);
    let undo = match &job.entry.claim.aspect {
        Part::Existence => undo_creation,
        Part::Content => undo_content,
        Part::Field(_) => tree::put_back,
        _ => undo_attribute,
    };
    if let Some(effect) = spare_only_copy(path, job) {
        return Ok(effect);
    }
    path_lock::alone(path, || undo(path, job)).or_else(|error| match error.kind() {
        _ if missing(&error) => Ok(UndoEffect::kept("its directory is gone")),
        io::ErrorKind::DirectoryNotEmpty => Ok(UndoEffect::kept("not empty")),
        io::ErrorKind::ResourceBusy => Ok(UndoEffect::kept("it is a mount point")),
        _ => Err(explain(path, &error)),
    })
}

/// Keeps a file with `once`. No site can write its content again, such as a generated key.
fn spare_only_copy(path: &Path, job: &UndoJob) -> Option<UndoEffect> {
    let entry = &job.entry;
    let loses_content = entry.is_creation() || entry.claim.aspect == Part::Content;
    let is_there = path.symlink_metadata().is_ok_and(|found| !found.is_dir());
    if !entry.owner.has_once() || !loses_content || !is_there {
        return None;
    }
    let why = "it has `once`, so this may be the only copy; to delete it, write `state: absent`";
    // The operator must see an access that does not end with its resource.
    let effect = if lockout::depends_on(path) { UndoEffect::StillOpen } else { UndoEffect::Kept };
    Some(effect(why.to_owned()))
}

fn stage(path: &Path, new: Option<&str>, job: &UndoJob) -> io::Result<()> {
    job.cx
        .validation
        .as_ref()
        .map_or(Ok(()), |it| it.stage(path.into(), new))
        .map_err(io::Error::other)
}

fn undo_creation(path: &Path, job: &UndoJob) -> io::Result<UndoEffect> {
    if !job.entry.is_creation() {
        // Nobody should be advised to delete the main file of sudo.
        let is_own_file = job.entry.is_purpose_of_owner() && path != Path::new("/etc/sudoers");
        if !is_own_file || rules::harm_at(path).is_none() {
            return Ok(UndoEffect::Nothing);
        }
        return Ok(rules::effect_of_staying(path, &small_file::read(path), job));
    }
    let written = &job.entry.written;
    let (now, present) = Snapshot::of(path.into())?;
    // In a dry run, the earlier undos have not emptied the directory or the file.
    let is_leaving = |it: std::fs::DirEntry| job.needs.is_leaving(&it.path().to_string_lossy());
    let loses_archive = |it: &Path| job.needs.is_leaving(&it.join(ALL_PATHS).to_string_lossy());
    let is_unpacked = job.entry.owner.id().kind() == ARCHIVE;
    match &now {
        Snapshot::Missing => return Ok(UndoEffect::Nothing),
        Snapshot::Directory { empty: true, .. } if written.is_empty() => {}
        Snapshot::Directory { .. }
            if !job.cx.apply && path.read_dir()?.flatten().all(is_leaving) => {}
        Snapshot::Directory { .. } if !job.cx.apply && path.ancestors().any(loses_archive) => {
            return Ok(UndoEffect::Undone(["delete the directory if it is empty", ""]));
        }
        Snapshot::Directory { empty: false, .. } => return Ok(UndoEffect::kept("not empty")),
        Snapshot::File { sha256, .. } if *sha256 == digest("") && !is_unpacked => {}
        _ if written.contains(&now.token()) => {}
        _ if !written.is_empty() => return Ok(UndoEffect::changed_by_others()),
        _ if !job.cx.apply && job.entry.owner.id().kind() != KIND => {
            return Ok(UndoEffect::Undone(["delete the file if it is empty", ""]));
        }
        _ => return Ok(UndoEffect::kept("not empty")),
    }
    if let Some(package) = job.needs.package_of_file(&job.entry.claim.object) {
        return Ok(UndoEffect::Kept(format!("it belongs to the package {package}")));
    }
    // In a rollback, the unit may still be that of the bad deploy.
    if !job.is_rollback()
        && let Some(service) = job.needs.user_of_file(&job.entry.claim.object)
    {
        return Ok(UndoEffect::Needed(service.to_string()));
    }
    if let Some(source) = undo::source_with_key(path, job) {
        return Ok(UndoEffect::Needed(source.display().to_string()));
    }
    if let Some(objection) = job.objection_to(path, &[]).map_err(io::Error::other)? {
        return Ok(objection);
    }
    if job.cx.apply {
        stage(path, Some(MISSING), job)?;
        Snapshot::Missing.restore(path.into(), &[], None)?;
    }
    Ok(rules::review(path, &present.unwrap_or_default(), Vec::new(), DELETE, job).1)
}

/// Whether the old content of a path is a release that the site has replaced by another one.
fn is_older_release(path: &Path, before: &Snapshot, job: &UndoJob) -> bool {
    let owner = &job.entry.owner;
    match before {
        Snapshot::File { .. } => {
            owner.id().kind() == ARCHIVE || owner.fields.contains_key(CHECKSUM)
        }
        // Such as `current`, which leads to the directory of one release.
        Snapshot::Link { target, .. } => {
            path.is_symlink() && path.with_file_name(OsStr::from_bytes(&target.0)).is_dir()
        }
        _ => false,
    }
}

fn undo_content(path: &Path, job: &UndoJob) -> io::Result<UndoEffect> {
    let mut before: Snapshot = job.entry.before().map_err(io::Error::other)?;
    let (now, present) = Snapshot::of(path.into())?;
    if now.token() == before.token() {
        return Ok(UndoEffect::Nothing);
    }
    if !job.entry.written.contains(&now.token()) {
        return Ok(UndoEffect::changed_by_others());
    }
    let state_dir = &job.cx.state_dir;
    let small_content = small_original(state_dir, job.entry.n);
    let is_large = small_content.is_none() && has_original(state_dir, job.entry.n, &before.token());
    let content = small_content.unwrap_or_default();
    match (&mut before, &now) {
        (Snapshot::Special | Snapshot::Directory { empty: false, .. }, _) => {
            return Ok(job.cannot_return("only a file, a link or an empty directory can come back"));
        }
        (Snapshot::File { sha256, .. }, _) if !is_large && *sha256 != digest(&content) => {
            return Ok(
                job.cannot_return("the original had more than 16 MiB, or others had replaced it")
            );
        }
        // The owner and the mode have their own entries. But no further user may read the original.
        (
            Snapshot::File { attributes, extended, .. },
            Snapshot::File { attributes: current, extended: present, .. },
        ) => {
            let is_more_open = current.mode & !attributes.mode & OTHERS_READ != 0;
            let mode = if is_more_open { attributes.mode } else { current.mode };
            *attributes = Attributes { mode, ..*current };

            // Only others change the extended attributes. The old mode needs its ACL, though.
            let original = std::mem::replace(extended, present.clone());
            if is_more_open {
                extended.take_access_list(&original);
            }
        }
        _ => {}
    }
    let verb = if before == Snapshot::Missing { DELETE } else { PUT_BACK };
    let (content, mut effect) =
        rules::review(path, &present.unwrap_or_default(), content, verb, job);
    if !job.is_rollback() && is_older_release(path, &before, job) {
        let detail = match &before {
            Snapshot::Link { target, .. } => {
                format!("it points to {} again", String::from_utf8_lossy(&target.0))
            }
            _ => "its old content".to_owned(),
        };
        effect = effect.with_harm(Some(Risk::RestoresRelease)).with_details(vec![detail]);
    }
    match (&effect, &mut before) {
        (UndoEffect::Withheld(_), _) => return Ok(effect),
        (UndoEffect::Partly(..), Snapshot::File { sha256, .. }) => *sha256 = digest(&content),
        _ => {}
    }
    if let Some(objection) = job.objection_to(path, &content).map_err(io::Error::other)? {
        return Ok(objection);
    }
    if job.cx.apply {
        stage(path, Some(&before.token()), job)?;
        if is_large {
            let mut copy = File::open(Ledger::original(state_dir, job.entry.n))?;
            let directory = OpenDirectory::to(path)?;
            before.restore_from(DirEntry::of(&directory), &mut copy, &job.cx.cancel)?;
        } else {
            before.restore(path.into(), &content, job.cx.validation.as_deref())?;
        }
    }
    Ok(effect)
}

/// The owner and mode that the agent would give a path like `seen` if no field declared them.
fn attributes_of_new(path: &Path, seen: EntryInfo) -> io::Result<Attributes> {
    const SET_GROUP_ID: u32 = 0o2000;
    let parent = path.parent().unwrap_or(path).metadata()?;
    let inherited_bit = parent.mode() & SET_GROUP_ID;

    let gid = if inherited_bit == 0 { getegid().as_raw() } else { parent.gid() };
    let mode = match seen.sort {
        EntryKind::File => 0o644,
        EntryKind::Directory => 0o755 | inherited_bit,
        _ => seen.attributes.mode,
    };
    Ok(Attributes { uid: geteuid().as_raw(), gid, mode })
}

fn undo_attribute(path: &Path, job: &UndoJob) -> io::Result<UndoEffect> {
    let part = &job.entry.claim.aspect;
    let original: Option<u32> = job.entry.before().map_err(io::Error::other)?;
    // A created path that leaves the site altogether is deleted, or stays as it is.
    if original.is_none() && !job.cx.managed.paths().contains(path) {
        return Ok(UndoEffect::Nothing);
    }
    let directory = match OpenDirectory::to(path) {
        Err(error) if missing(&error) => return Ok(UndoEffect::Nothing),
        opened => opened?,
    };
    let place = DirEntry::of(&directory);
    let Some(seen) = place.look()? else { return Ok(UndoEffect::Nothing) };
    let found = seen.attributes;
    let now = attribute(part, found);

    let before = match original {
        Some(before) => before,
        None => {
            let default = attribute(part, attributes_of_new(path, seen)?);
            if privacy::opens(part, now, default, || privacy::is_private(found.mode)) {
                return Ok(UndoEffect::Nothing);
            }
            default
        }
    };
    if now == before {
        return Ok(UndoEffect::Nothing);
    }
    if !job.entry.written.contains(&now.to_string()) {
        return Ok(UndoEffect::kept("others have changed its owner or mode"));
    }
    let opens = privacy::opens(part, now, before, || privacy::is_private(found.mode));
    if opens && private_content::outlasts_undos(path, job) {
        return Ok(UndoEffect::kept(private_content::STAYS_PRIVATE));
    }
    if opens && private_content::is_deleted_next(path, job) {
        return Ok(UndoEffect::Nothing);
    }
    if job.cx.apply {
        stage(path, None, job)?;
        match part {
            Part::Owner => place.chown(Ids { uid: Some(before), gid: None })?,
            Part::Group => place.chown(Ids { uid: None, gid: Some(before) })?,
            _ => place.set_mode(before)?,
        }
    }
    let reopens = job.is_rollback() && opens && job.cx.managed.paths().contains(path);
    Ok(UndoEffect::Undone(PUT_BACK).with_harm(reopens.then_some(Risk::Exposes)))
}

/// The last part of the object in the entry of an archive, as in `/opt/app/*`.
pub(crate) const ALL_PATHS: &str = "*";
