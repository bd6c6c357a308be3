//! Checks the file, directory or link at a path, and corrects it if needed. The work runs on the
//! calling thread.
//!
//! A symbolic link at the end of the path is not followed. A link earlier in the path is followed
//! only if root or the agent's user controls the link. A cancelled run stops before its next step.

use std::fmt::{self, Display};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use nix::errno::Errno;
use nix::unistd::{Group, User};

use super::content::{Material, sources};
use super::describe::describe;
use super::mirror::{Mirror, managed_below};
use super::observed::Observed;
use super::plan::{Action, pair_with_removals, plan};
use super::undo::{Intent, record_parents};
use super::wanted::{Body, State, Wanted};
use super::{copied_mode, staged};
use crate::kind::refreshes::await_records;
use crate::kind::{Context, Outcome, Preview};
use crate::ledger::snapshot::{DIRECTORY, MISSING};
use crate::shared::paths::entry::{DirEntry, EntryKind, Filling, Unsteady};
use crate::shared::paths::job::{FileJob, Trouble};
use crate::shared::paths::privacy;
use crate::shared::paths::private_content::{self, PathFacts, Written};
use crate::shared::paths::root::Root;
use crate::shared::paths::snapshot::link_token;
use quorate_base::disk::Survives;
use quorate_machine::atomic_write::hard_link_note;
use quorate_machine::confine::ConfinedPath;
use quorate_machine::directory::{OpenDirectories, OpenDirectory, missing};
use quorate_machine::obstacle::remedy;
use quorate_machine::os_error::reason;
use quorate_machine::path_lock;
use quorate_machine::permissions::{Ids, WantedPermissions};
use quorate_machine::replaced::OldFile;

/// The maximum number of attempts. A run tries again if another program changes the path in the
/// meantime.
const TRIES: usize = 3;

/// Checks the path, and corrects it unless this is a dry run.
pub(super) fn run(path: &Path, wanted: &Wanted, cx: &Context) -> Result<Outcome, String> {
    if cx.cancel.is_cancelled() {
        return Err("cancelled before it started".to_owned());
    }
    let (managed, mover, cancel) = (&cx.managed, &cx.mover, &cx.cancel);
    // If the resource manages a directory tree, bypass the cache of open directories. Such a run
    // can take a long time, and the cache would keep the parent directory locked for all that time.
    let none = OpenDirectories::default();
    let directories = if matches!(wanted.body, Body::Tree { .. } | Body::TreePermissions(_)) {
        &none
    } else {
        &cx.directories
    };
    let (within, state_dir) = (cx.within.as_deref(), &*cx.state_dir);
    let (host, labels) = (&cx.host, cx.labels.as_deref());
    let job = FileJob {
        apply: cx.apply,
        host,
        labels,
        managed,
        mover,
        directories,
        within,
        state_dir,
        cancel,
        outbox: &cx.outbox,
        in_graph: &cx.in_graph,
        recorder: cx.recorder.as_deref(),
        validation: cx.validation.as_deref(),
    };
    if !cx.apply || wanted.directory {
        return converge(path, wanted, &job);
    }

    let outcome = path_lock::alone(path, || converge(path, wanted, &job))?;
    if wanted.has_private_content() {
        private_content::note_run(path, Written::PrivateValue, cx);
    } else if wanted.has_content() && !wanted.once {
        private_content::note_run(path, Written::OpenFile, cx);
    }
    Ok(outcome)
}

fn converge<'a>(path: &'a Path, wanted: &Wanted, job: &FileJob<'a>) -> Result<Outcome, String> {
    let mut raced = String::new();
    for _ in 0..TRIES {
        let result = match wanted.once.then(|| path.symlink_metadata().ok()).flatten() {
            // The application may have moved its file, and left a link in its place.
            Some(found) if found.is_symlink() => return Ok(Outcome::Unchanged),
            Some(found) if found.is_file() => attempt(path, &wanted.without_content(), job),
            _ => attempt(path, wanted, job),
        };
        match result {
            Ok(outcome) => return Ok(outcome),
            Err(Trouble::Raced(error)) => raced = error,
            // In a dry run, a missing prerequisite is not an error: another resource may create it
            // in a real run.
            Err(Trouble::Lacking(what)) if !job.apply => return Ok(Outcome::NotYet(what)),
            Err(Trouble::Lacking(error) | Trouble::Failed(error)) => return Err(error),
        }
    }
    Err(raced)
}

fn attempt<'a>(path: &'a Path, wanted: &Wanted, job: &FileJob<'a>) -> Result<Outcome, Trouble> {
    let name = shown(path, wanted.directory);
    let mut material = Material::gather(&wanted.body, job)?;
    let ids = resolve(wanted).map_err(Trouble::Lacking)?;
    let cannot_look = |error: io::Error| {
        let text = format!("cannot access {name}: {}", reason(&error));
        if Unsteady::is(&error) { Trouble::Raced(text) } else { Trouble::Failed(text) }
    };
    let mut way = find_way(job.at(path), job.directories).map_err(cannot_look)?;
    let kept = way.as_ref().is_some_and(OpenDirectory::is_kept);
    let observed = observe(way.as_ref(), path, wanted, &mut material, job).map_err(cannot_look)?;
    if wanted.once && matches!(observed, Observed::File { .. } | Observed::Link { .. }) {
        return Err(Trouble::Raced(format!("another program keeps creating {name}")));
    }
    let is_private = wanted.has_private_content();
    let copied =
        followed_mode(path, wanted, &observed, &material, job).or(material.mode(&observed));
    let implied = implied_mode(path, wanted, &observed, copied, is_private, job);
    let mode = wanted.mode_for(&observed, ids, implied);
    let rights =
        WantedPermissions { ids, mode: mode.or_else(|| kept_mode(path, wanted, &observed, job)) };
    let actions = match plan(&observed, wanted, rights) {
        Ok(actions) => actions,
        Err(problem) if matches!(observed, Observed::Missing | Observed::ParentMissing) => {
            return Err(Trouble::Lacking(format!("{name} {problem}")));
        }
        Err(problem) => return Err(Trouble::Failed(format!("{name} {problem}"))),
    };
    refuse_managed(path, &name, wanted, &actions, job)?;
    if let Observed::File { attributes, .. } | Observed::Directory { attributes, .. } = observed
        && let Some(mode) = rights.mode
    {
        copied_mode::note_change(path, attributes.mode, mode, job);
    }
    if is_private && exposes(wanted, &actions) {
        return Err(Trouble::Failed(format!("cannot write {name}: {}", privacy::IS_OPEN)));
    }
    if is_private && wanted.group.is_some() && !wanted.has_mode() && !actions.is_empty() {
        privacy::warn_about_group(rights.mode, job.in_graph);
    }
    if job.recorder.is_some() || job.validation.is_some() {
        let new = next_token(&actions, &wanted.body, &mut material, job).map_err(cannot_look)?;
        let place = way.as_ref().map(DirEntry::of);
        let rights = match wanted.body {
            _ if wanted.state == State::Absent => WantedPermissions::default(),
            Body::Fragments(_) if wanted.symbolic_mode.is_none() => {
                WantedPermissions { ids, mode: wanted.mode }
            }
            _ => rights,
        };
        let intent = Intent { path, place, rights, has_content: wanted.has_content(), new };
        save_old_state(&intent, &actions, job).map_err(Trouble::Failed)?;
    }
    if let Some(previews) = job.outbox.previews() {
        if actions.iter().any(|action| matches!(action, Action::Write { .. })) {
            let (content, sources) = (material.preview(job), sources(&wanted.body));
            previews.add(Preview { path: path.to_owned(), content, mode: rights.mode, sources });
        } else if actions.contains(&Action::RemoveFile) && matches!(observed, Observed::File { .. })
        {
            previews.add(Preview::of(path, b""));
        }
    }
    let rewrites = actions.iter().any(|action| matches!(action, Action::Write { new: false, .. }));
    let seen = way.as_ref().filter(|_| rewrites).and_then(|way| DirEntry::of(way).look().ok()?);
    let unlinked = hard_link_note(seen.is_some_and(|seen| seen.has_other_names));
    let has_records = job.apply && !actions.is_empty() && job.announce_change();
    if let ([Action::Write { permissions: rights, new }], Some(way)) = (&actions[..], &way)
        && job.apply
        && (!new || has_records)
        && leave_to_batch(way, path, &mut material, wanted, (*rights, *new), job)
    {
        return Ok(Outcome::Changed(describe(&observed, &actions, wanted) + unlinked));
    }
    if has_records {
        await_records().map_err(Trouble::Failed)?;
    }
    let old = way.as_ref().filter(|_| rewrites).map(|way| DirEntry::of(way).open().ok());
    let mut old = old.map(|file| OldFile::new(file, sources(&wanted.body)));
    for (room, action) in pair_with_removals(&actions).filter(|_| job.apply) {
        let done = perform(&mut way, path, &mut material, wanted, (room, action), job);
        let Err(error) = done else {
            // A later action may fail.
            if let Some(old) = old.take_if(|_| matches!(action, Action::Write { .. })) {
                job.outbox.replaced(old.finish(path, true));
            }
            continue;
        };
        job.in_graph.note_failed_write(path, &error);
        let unsteady = Unsteady::is(&error);
        let busy = error.raw_os_error() == Some(Errno::EBUSY as i32);
        let blamed = room.filter(|_| busy).unwrap_or(action);
        let error = explain(path, &name, blamed, &error);
        job.directories.forget();
        // Decide whether the error is a real failure or a race with another process. After a race,
        // the caller tries again. Assume a race in these cases:
        // - The path has changed since this attempt first looked at it.
        // - The source of a copy did not have the expected size (`unsteady`).
        // - This attempt used a cached directory handle (`kept`), which may be out of date.
        //
        // Check whether the path has changed. Do not use the directory cache `job.ways` for this
        // check. The cache must stay empty, so that the next attempt opens the directory again.
        let way = find_way(job.at(path), &OpenDirectories::default()).map_err(cannot_look)?;
        let now = observe(way.as_ref(), path, wanted, &mut material, job).map_err(cannot_look)?;
        return Err(if now == observed && !unsteady && !kept {
            Trouble::Failed(error)
        } else {
            Trouble::Raced(error)
        });
    }
    if let Some(old) = old {
        // A member of a set only checks here, but its content is about to be replaced.
        job.outbox.replaced(old.finish(path, job.validation.is_some()));
    }
    let mut words = describe(&observed, &actions, wanted) + unlinked;
    if let Body::Tree { purge, .. } = wanted.body {
        let source = if let Material::Tree(source) = material { Some(source) } else { None };
        let stays = matches!(observed, Observed::Directory { .. });
        let place = way.as_ref().filter(|_| job.apply || stays).map(DirEntry::of);
        let mirror = Mirror { path, place, source, purge, force: wanted.force, ids };
        let below = mirror.run(job)?;
        let separator = if words.is_empty() || below.is_empty() { "" } else { ", " };
        words = words + separator + &below;
    }
    if let (Body::TreePermissions(modes), Some(way)) = (&wanted.body, &way)
        && (job.apply || matches!(observed, Observed::Directory { .. }))
        && let Some(below) = modes.converge(path, DirEntry::of(way), ids, job)?
    {
        words = if words.is_empty() { below } else { format!("{words}, {below}") };
    }
    Ok(match (words.is_empty(), job.apply) {
        (true, _) => Outcome::Unchanged,
        (false, true) => Outcome::Changed(words),
        (false, false) => Outcome::WouldChange(words),
    })
}

/// The whole mode of the source, if an existing copy takes more of it than any path would.
fn followed_mode(
    path: &Path,
    wanted: &Wanted,
    observed: &Observed,
    material: &Material<'_>,
    job: &FileJob<'_>,
) -> Option<u32> {
    let copied = material.source_mode().filter(|_| !wanted.has_mode())?;
    let follows = match (&wanted.body, *observed) {
        // Version 0.10 has left the other bits of such a file alone, so they wait for a write.
        (Body::Fragments(_), Observed::File { attributes, same: false }) => {
            copied_mode::may_follow(path, attributes.mode, copied, job)
        }
        (Body::Copy(_) | Body::Fragments(_), Observed::File { attributes, .. })
        | (Body::Tree { .. }, Observed::Directory { attributes, .. }) => {
            copied_mode::may_widen(path, attributes.mode, copied, job)
        }
        _ => false,
    };
    follows.then_some(copied)
}

/// The mode of a path without a declared one. `copied` is what the source of its content says.
fn implied_mode(
    path: &Path,
    wanted: &Wanted,
    observed: &Observed,
    copied: Option<u32>,
    is_private: bool,
    job: &FileJob<'_>,
) -> Option<u32> {
    // A copy that is created again stays as private as it was.
    let copied = match (copied, observed) {
        (Some(mode), Observed::Missing | Observed::ParentMissing) => {
            let kept = privacy::kept_mode(path, job.recorder);
            Some(kept.map_or(mode, |kept| privacy::without_new_readers(mode, kept)))
        }
        _ => copied,
    };
    if wanted.directory || matches!(wanted.body, Body::Link(_)) {
        return copied;
    }
    match observed {
        Observed::File { attributes, same } if is_private => {
            PathFacts::of_job(job).narrowed_mode(path, attributes.mode, !same)
        }
        Observed::File { .. } => copied,
        _ if is_private || job.in_graph.notes.is_private_file(path) => {
            let kept = privacy::kept_mode(path, job.recorder);
            Some(kept.unwrap_or(privacy::OWNER_ONLY | (copied.unwrap_or(0) & 0o100)))
        }
        // The readers of a link are those of its target.
        Observed::Link { .. } if let Ok(target) = path.metadata() => {
            let usual = copied.unwrap_or(0o644);
            let narrow = privacy::without_new_readers(usual, target.mode());
            if narrow == usual { copied } else { Some(narrow) }
        }
        _ => copied,
    }
}

/// Whether all users could read what these actions write, although the site does not say so.
fn exposes(wanted: &Wanted, actions: &[Action]) -> bool {
    let is_open = |action: &Action| match action {
        Action::Write { permissions: rights, .. } => !rights.mode.is_some_and(privacy::is_private),
        _ => false,
    };
    let is_declared = wanted.mode.is_some()
        || wanted.symbolic_mode.as_deref().is_some_and(privacy::grants_reading);
    !is_declared && actions.iter().any(is_open)
}

/// The mode for a new path, or for new content, where the site has dropped a private `mode`.
fn kept_mode(path: &Path, wanted: &Wanted, observed: &Observed, job: &FileJob<'_>) -> Option<u32> {
    let is_written = match observed {
        Observed::Missing | Observed::ParentMissing => true,
        Observed::File { same: false, .. } => wanted.has_content() && !wanted.directory,
        _ => false,
    };
    if is_written { privacy::kept_mode(path, job.recorder) } else { None }
}

/// Writes the temporary file, which the agent then syncs and renames together with others. Returns
/// false if this run has to do that itself. After an error, it thereby finds the cause.
fn leave_to_batch(
    way: &OpenDirectory<'_>,
    path: &Path,
    material: &mut Material<'_>,
    wanted: &Wanted,
    (rights, new): (WantedPermissions, bool),
    job: &FileJob<'_>,
) -> bool {
    let place = DirEntry::of(way);
    let Some(mut slot) = job.directories.staged() else { return false };
    if job.validation.is_some() || !staged::fits(&place, path) {
        return false;
    }
    job.directories.take_turn();
    let at = ConfinedPath { path, within: job.within };
    let sources = (!new).then(|| sources(&wanted.body));
    let write = |filling| staged::write((&place, at), filling, rights, sources, job.mover);
    *slot = material.filling(job).and_then(write).ok();
    slot.is_some()
}

/// The token of the path after these actions, if they change it.
fn next_token(
    actions: &[Action],
    body: &Body,
    material: &mut Material<'_>,
    job: &FileJob<'_>,
) -> io::Result<Option<String>> {
    Ok(match (actions.last(), body) {
        (Some(Action::MakeDirectory(_)), _) => Some(DIRECTORY.to_owned()),
        (Some(Action::MakeFile(_) | Action::Write { .. }), _) => Some(material.digest(job)?),
        (Some(Action::MakeLink { .. }), Body::Link(target)) => Some(link_token(target.as_os_str())),
        (last, _) => last.filter(|last| last.removes()).map(|_| MISSING.to_owned()),
    })
}

/// Saves what an undo or a failed validation needs.
fn save_old_state(
    intent: &Intent<'_>,
    actions: &[Action],
    job: &FileJob<'_>,
) -> Result<(), String> {
    let makes_parents = actions.first() == Some(&Action::MakeParents);
    if !job.apply && !actions.is_empty() {
        return Ok(());
    }
    let above = intent.path.ancestors().skip(1).filter(|_| makes_parents);
    let parents: Vec<&Path> = above.take_while(|it| it.symlink_metadata().is_err()).collect();
    if let Some(recorder) = job.recorder.filter(|_| intent.place.is_some() || makes_parents) {
        let is_settled = |path| recorder.ledger.has_settled(path);
        if !actions.is_empty() || !intent.path.to_str().is_some_and(is_settled) {
            record_parents(&parents, recorder)?;
            intent.record(recorder, job.state_dir)?;
        }
    }
    let Some(validation) = job.validation.filter(|_| !actions.is_empty()) else { return Ok(()) };
    parents
        .iter()
        .rev()
        .try_for_each(|parent| validation.stage((*parent).into(), Some(DIRECTORY)))?;
    validation.stage(job.at(intent.path), intent.new.as_deref())
}

/// Fails if the change would remove a path that another resource manages. The removal would be
/// pointless, because that resource would create the path again.
fn refuse_managed(
    path: &Path,
    name: &impl Display,
    wanted: &Wanted,
    actions: &[Action],
    job: &FileJob<'_>,
) -> Result<(), Trouble> {
    if wanted.state == State::Absent || !actions.contains(&Action::RemoveTree) {
        return Ok(());
    }
    match managed_below(path, job.managed.paths()).first() {
        None => Ok(()),
        Some(other) => Err(Trouble::Failed(format!(
            "cannot replace the directory {name}, because another resource manages {} in it; \
             remove one of the two resources from the graph",
            other.display()
        ))),
    }
}

/// The path as the user writes it: directories end in a slash.
fn shown(path: &Path, directory: bool) -> impl Display {
    fmt::from_fn(move |f| {
        let lacks_slash = directory && !path.as_os_str().as_encoded_bytes().ends_with(b"/");
        write!(f, "{}{}", path.display(), if lacks_slash { "/" } else { "" })
    })
}

/// Opens the parent directory of the path. Returns `None` if that directory is missing.
fn find_way<'a>(
    at: ConfinedPath<'a>,
    directories: &OpenDirectories,
) -> io::Result<Option<OpenDirectory<'a>>> {
    match OpenDirectory::along(at, directories) {
        Err(error) if missing(&error) => Ok(None),
        way => way.map(Some),
    }
}

fn observe(
    way: Option<&OpenDirectory<'_>>,
    path: &Path,
    wanted: &Wanted,
    material: &mut Material<'_>,
    job: &FileJob<'_>,
) -> io::Result<Observed> {
    let place = way.map(DirEntry::of);
    let seen = place.map_or(Ok(None), |place| place.look())?;
    let (Some(place), Some(seen)) = (place, seen) else {
        let orphan = wanted.parents && path.parent().is_some_and(|parent| !parent.exists());
        return Ok(if orphan { Observed::ParentMissing } else { Observed::Missing });
    };
    let attributes = seen.attributes;
    match seen.sort {
        EntryKind::Directory => {
            let goes = wanted.force && !wanted.directory;
            let looked = wanted.state == State::Absent || goes;
            let empty = looked && place.is_empty()?;
            Ok(Observed::Directory { attributes, empty })
        }
        EntryKind::Link => {
            let same = match &wanted.body {
                Body::Link(target) => *place.target()? == **target,
                _ => false,
            };
            Ok(Observed::Link { attributes, same })
        }
        EntryKind::Special => Ok(Observed::Special),
        EntryKind::File => match material.is_in(&place, seen, job) {
            Ok(same) => Ok(Observed::File { attributes, same }),
            // The file was removed after the check, or was replaced by a link.
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Observed::Missing),
            Err(error) if error.raw_os_error() == Some(Errno::ELOOP as i32) => {
                Ok(Observed::Link { attributes, same: false })
            }
            Err(error) => Err(error),
        },
    }
}

/// Looks up the IDs of the wanted owner and group. The error names the user or group that does not
/// exist.
fn resolve(wanted: &Wanted) -> Result<Ids, String> {
    let uid = wanted.owner.as_deref().map(user_id).transpose()?;
    let gid = wanted.group.as_deref().map(group_id).transpose()?;
    Ok(Ids { uid, gid })
}

pub(crate) fn user_id(owner: &str) -> Result<u32, String> {
    // A number is always a user ID, never a user name, so skip the slow lookup.
    if let Ok(uid) = owner.parse() {
        return number("owner", uid);
    }
    match User::from_name(owner) {
        Ok(Some(user)) => Ok(user.uid.as_raw()),
        Ok(None) => {
            Err(format!("the user `{owner}` does not exist; create it, or name another `owner`"))
        }
        Err(error) => Err(format!("cannot look up the user `{owner}`: {error}; try again")),
    }
}

/// Rejects the highest possible user or group ID. The kernel interprets that ID as "leave
/// unchanged".
fn number(field: &str, id: u32) -> Result<u32, String> {
    match id {
        u32::MAX => Err(format!("{id} is not a valid ID; choose another `{field}`")),
        id => Ok(id),
    }
}

pub(crate) fn group_id(group: &str) -> Result<u32, String> {
    if let Ok(gid) = group.parse() {
        return number("group", gid);
    }
    match Group::from_name(group) {
        Ok(Some(group)) => Ok(group.gid.as_raw()),
        Ok(None) => {
            Err(format!("the group `{group}` does not exist; create it, or name another `group`"))
        }
        Err(error) => Err(format!("cannot look up the group `{group}`: {error}; try again")),
    }
}

fn perform<'a>(
    way: &mut Option<OpenDirectory<'a>>,
    path: &'a Path,
    material: &mut Material<'_>,
    wanted: &Wanted,
    (room, action): (Option<&Action>, &Action),
    job: &FileJob<'a>,
) -> io::Result<()> {
    if *action == Action::MakeParents {
        *way = Some(OpenDirectory::within(make_parents(path, job)?, path));
        return Ok(());
    }
    let way = way.as_ref().ok_or_else(|| io::Error::from(ErrorKind::NotFound))?;
    let place = DirEntry::of(way);
    if matches!(action, Action::MakeFile(_) | Action::Write { .. }) {
        job.directories.take_turn();
    }
    let make_room = || room.map_or(Ok(()), |room| remove(way, path, room, job));
    match *action {
        Action::MakeParents => Ok(()),
        Action::MakeDirectory(rights) => {
            make_room()?;
            place.make_directory(rights.ids, rights.mode)
        }
        Action::MakeFile(rights) if room.is_some() => {
            let new = (true, Survives::Restart);
            place.replace(Filling::Bytes(&[]), rights, new, |_| make_room(), job.mover)
        }
        Action::MakeFile(rights) => place.make_file(rights.ids, rights.mode),
        Action::Write { permissions: rights, new } => {
            let last = |name: &Path| {
                job.validation.map_or(Ok(()), |it| it.judge(path, name))?;
                make_room()
            };
            // An undo would keep a file that is not whole, and `validate` has not judged that.
            let is_watched = job.recorder.is_some() || job.validation.is_some();
            let survives = if is_watched { Survives::PowerFailure } else { Survives::Restart };
            place.replace(material.filling(job)?, rights, (new, survives), last, job.mover)
        }
        Action::MakeLink { ids, .. } => match &wanted.body {
            Body::Link(target) => place.link(target, ids, make_room),
            _ => Err(ErrorKind::InvalidInput.into()),
        },
        Action::SetOwner(ids) => place.chown(ids),
        Action::SetMode { to, .. } => place.set_mode(to),
        Action::RemoveFile | Action::RemoveDirectory | Action::RemoveTree => {
            remove(way, path, action, job)
        }
    }
}

/// Removes the existing object as the action describes. Does nothing if the action is not a
/// removal.
fn remove(
    way: &OpenDirectory<'_>,
    path: &Path,
    action: &Action,
    job: &FileJob<'_>,
) -> io::Result<()> {
    let place = DirEntry::of(way);
    match action {
        Action::RemoveFile => place.remove_file(),
        Action::RemoveDirectory => place.remove_directory(),
        Action::RemoveTree if path.parent().is_none() => Err(Errno::EBUSY.into()),
        Action::RemoveTree => {
            Root::of(way.dir().try_clone_to_owned()?)?.remove_tree(way.name(), job.cancel)
        }
        _ => Ok(()),
    }
}

/// Creates the missing parent directories, and opens the directory that contains the path.
fn make_parents(path: &Path, job: &FileJob<'_>) -> io::Result<OwnedFd> {
    let at = job.at(path);
    let mut absent = Vec::new();
    let mut found = Err(ErrorKind::NotFound.into());
    for ancestor in at.path.ancestors().skip(1) {
        found = at.directory(ancestor);
        match &found {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                absent.extend(ancestor.file_name().map(|name| (ancestor, name)))
            }
            _ => break,
        }
    }
    let mut here = found?;
    for (ancestor, name) in absent.into_iter().rev() {
        let place = DirEntry::within(here.as_fd(), Path::new(name));
        match place.make_directory(Ids::default(), privacy::kept_mode(ancestor, job.recorder)) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            result => result?,
        }
        here = place.enter()?;
    }
    Ok(here)
}

/// The error message for a failed action, with advice. If a parent directory is missing, the
/// message names that directory.
fn explain(path: &Path, name: &impl Display, action: &Action, error: &io::Error) -> String {
    let failed = match action {
        Action::MakeParents => "cannot create the parent directories of",
        Action::MakeDirectory(_) | Action::MakeFile(_) => "cannot create",
        Action::Write { .. } | Action::MakeLink { .. } => "cannot write",
        Action::SetOwner(_) => "cannot set the owner of",
        Action::SetMode { .. } => "cannot set the mode of",
        Action::RemoveTree if error.raw_os_error() == Some(Errno::EBUSY as i32) => {
            return format!("{name} contains a mounted file system; unmount it first");
        }
        Action::RemoveFile | Action::RemoveDirectory | Action::RemoveTree => "cannot remove",
    };
    if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
        && let Some(reason) = blocked_parent(path)
    {
        return format!("{failed} {name}: {reason}");
    }
    format!("{failed} {name}: {}{}", reason(error), remedy(path, error))
}

/// The error message for the first ancestor of `path` that is missing or is not a directory.
fn blocked_parent(path: &Path) -> Option<String> {
    let mut ancestors: Vec<&Path> = path.ancestors().skip(1).collect();
    ancestors.reverse();
    for directory in ancestors {
        let name = shown(directory, true);
        match fs::metadata(directory) {
            Ok(found) if found.is_dir() => {}
            Ok(_) => {
                return Some(format!(
                    "{} is not a directory; remove it or choose another path",
                    directory.display()
                ));
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Some(format!(
                    "the directory {name} does not exist; create it, declare it as a file \
                     resource, or set `parents: true`"
                ));
            }
            Err(_) => return None,
        }
    }
    None
}
