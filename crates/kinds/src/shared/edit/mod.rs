//! Edits a part of a file that other resources and programs may edit too.
//!
//! The edit of a resource follows a trusted symbolic link at the end of the path, unless a collect
//! rule confines it. Just before an edit replaces the file, it reads the file again. If another
//! program has changed the file in the meantime, the edit starts over.

use std::cell::RefCell;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use super::lines;
use super::paths::mode::Mode;
use super::paths::privacy;
use super::paths::private_content::{Written, narrow_for_edit, note_run};
use crate::kind::file_edit::{
    Edit, EditPlan, Location, SaveHook, Swapped, has_other_names, prepare, read, replace,
};
use crate::kind::{Context, Outcome, Preview, Validation, Watch};
use crate::ledger::{ObjectNotes, Part, digest};
use quorate_machine::atomic_write::{NewFile, hard_link_note, open_in};
use quorate_machine::blocking::blocking;
use quorate_machine::confine::ConfinedPath;
use quorate_machine::directory::{LINKS_MAX, OpenDirectory, led_to, link_at};
use quorate_machine::os_error::reason;
use quorate_machine::replaced::{COPY_BYTES_MAX, Replaced};
use quorate_machine::{line_end, path_lock};

/// The maximum number of attempts to edit the file.
const TRIES: usize = 5;

/// Does the blocking work of an edit. A group has a thread of its own already.
pub(crate) async fn run(
    cx: &Context,
    work: impl FnOnce(&Context) -> Result<Outcome, String> + Send + 'static,
) -> Result<Outcome, String> {
    if cx.edits.is_some() {
        return work(cx);
    }
    let cx = cx.clone();
    blocking(move || work(&cx)).await
}

/// Changes a file as `plan` says, unless this is a dry run. `plan` gets the content of the file,
/// which is empty if the file is missing. This function blocks.
pub(crate) fn file(
    at: &impl Location,
    apply: bool,
    plan: impl Fn(&[u8]) -> EditPlan,
) -> Result<Outcome, String> {
    change(at, at.new_file(), apply, &plan, &|_, _| Ok(()), None)
}

/// Like [`file`], for a run that has not called [`Context::before_change`] yet.
pub(crate) fn announced(
    at: &impl Location,
    cx: &Context,
    plan: impl Fn(&[u8]) -> EditPlan,
) -> Result<Outcome, String> {
    let save = |_: Option<&[u8]>, new: Option<&[u8]>| {
        if cx.apply && new.is_some() { announce(cx) } else { Ok(()) }
    };
    change_in_run(at, at.new_file(), cx, &plan, &save)
}

/// Like [`Context::before_change`]. A group waits for the records only once, before its write.
fn announce(cx: &Context) -> Result<(), String> {
    if cx.edits.is_none() {
        return cx.before_change();
    }
    cx.in_graph.announce_change();
    Ok(())
}

/// The content of a file, or nothing if it cannot be read. This does not wait for other edits.
pub(crate) fn content(at: &impl Location) -> Vec<u8> {
    read(at).ok().flatten().map(|found| found.bytes).unwrap_or_default()
}

/// Like [`file`], with the `validate` and the ledger of a run. `note` records the resource's part.
/// It gets the old content, and the new one if there is a change.
pub(crate) fn part(
    path: &Path,
    cx: &Context,
    plan: impl Fn(&[u8]) -> EditPlan,
    note: impl Fn(&mut ObjectNotes<'_>, &[u8], Option<&[u8]>),
) -> Result<Outcome, String> {
    content_part(path, false, cx, plan, note)
}

/// Like [`part`]. If the new content `is_private`, the edit does not let all users read it.
pub(crate) fn content_part(
    path: &Path,
    is_private: bool,
    cx: &Context,
    plan: impl Fn(&[u8]) -> EditPlan,
    note: impl Fn(&mut ObjectNotes<'_>, &[u8], Option<&[u8]>),
) -> Result<Outcome, String> {
    let mut target = path.to_owned();
    if cx.within.is_none() && path.is_symlink() {
        target = behind_link(path).map_err(|error| {
            format!("cannot follow the symbolic link {}: {}", path.display(), reason(&error))
        })?;
    }

    let at = ConfinedPath { path: &target, within: cx.within.as_deref() };
    let declared = is_private.then(|| cx.in_graph.mode_of(path).and_then(Mode::parse)).flatten();
    let may_be_open = !is_private || declared.as_ref().is_some_and(privacy::grants_reading);
    let swapped = RefCell::new(None::<Swapped>);
    let plan = |old: &[u8]| match &cx.replaces {
        Some(edits) => {
            Ok(swapped.borrow_mut().insert(edits.plan(path, old, &plan)?).change_of(old))
        }
        None => plan(old),
    };
    let overwritten = RefCell::new(None::<Vec<u8>>);
    let save = |old: Option<&[u8]>, new: Option<&[u8]>| {
        if !may_be_open && let Some(file) = open_in(at.open_directory(false), at.path)? {
            narrow_for_edit((&file, at.path), declared.as_ref(), new.is_some(), cx)?;
        }

        let lost = old.zip(new).filter(|(old, new)| needs_copy(old, new, cx));
        // A draft has never been in the file. The edits of a group all name the same content, which
        // then gets only one copy.
        let on_disk = cx.edits.as_ref().and_then(|group| group.content_on_disk());
        let replaced = lost.map(|(old, _)| on_disk.unwrap_or(old));
        let copy = replaced.filter(|content| content.len() as u64 <= COPY_BYTES_MAX);
        overwritten.replace(copy.map(<[u8]>::to_vec));

        let can_exist =
            || (old.is_some() || new.is_some()) && path.parent().is_some_and(Path::exists);
        if let Some((recorder, object)) = cx
            .recorder
            .as_ref()
            .zip(path.to_str())
            .filter(|_| (cx.apply || new.is_none()) && can_exist())
        {
            let mut notes = recorder.start_notes(object);
            notes.record_original("file", &Part::Existence, old.is_some());
            let bytes = old.unwrap_or_default();
            if new.is_some_and(|new| new.ends_with(b"\n")) && !line_end::missing(bytes).is_empty() {
                notes.record_original(
                    "line",
                    &Part::LineBreak,
                    lines::of(bytes).last().map(digest),
                );
            }
            match &*swapped.borrow() {
                Some(Swapped { cleared, edit }) => {
                    note(&mut notes, cleared, edit.as_ref().map(|edit| &*edit.content));
                }
                None => note(&mut notes, bytes, new),
            }
            notes.save()?;
        }
        if cx.apply && new.is_some() {
            announce(cx)?;
        }
        if let Some((previews, new)) = cx.outbox.previews().zip(new) {
            previews.add(Preview::of(at.path, new));
        }
        let staged = cx.validation.as_ref().zip(new).filter(|_| cx.apply);
        staged.map_or(Ok(()), |(validation, new)| validation.stage(at, Some(&digest(new))))
    };
    let mut new_file = at.new_file();
    if is_private || cx.in_graph.notes.is_private_file(path) {
        new_file.mode = privacy::OWNER_ONLY;
    } else if let Some(mode) = privacy::kept_mode(path, cx.recorder.as_deref()) {
        new_file.mode = mode;
    }
    let outcome = change_in_run(&at, new_file, cx, &plan, &save)?;
    note_run(at.path, if is_private { Written::PrivateValue } else { Written::OpenEdit }, cx);
    if let Some(content) = overwritten.into_inner() {
        cx.outbox.replaced(Replaced::new(path.to_owned(), content));
    }
    Ok(outcome)
}

/// Whether a `line` or a `setting` takes a line out of a file. Adding one loses nothing.
fn needs_copy(old: &[u8], new: &[u8], cx: &Context) -> bool {
    // A member of a set only checks in its own run, but its edit follows.
    let is_about_to_change = cx.apply || cx.validation.is_some();
    if !is_about_to_change
        || !matches!(cx.in_graph.id().kind(), "line" | "setting")
        || old.len() as u64 > COPY_BYTES_MAX
    {
        return false;
    }

    // The old lines must all still be there, in their order.
    let changed = lines::difference(old, new);
    let mut remaining = lines::of(&new[changed.new]).into_iter().map(line_end::without);
    let is_kept = |line| remaining.any(|kept| kept == line_end::without(line));
    !lines::of(&old[changed.old]).into_iter().all(is_kept)
}

/// The real path of the existing file behind a link. Fails if another user controls a link.
pub(crate) fn behind_link(path: &Path) -> io::Result<PathBuf> {
    let mut path = path.to_owned();
    for _ in 0..LINKS_MAX {
        let directory = OpenDirectory::to(&path)?;
        let real = std::fs::read_link(format!("/proc/self/fd/{}", directory.dir().as_raw_fd()))?;
        match link_at(directory.dir(), directory.name().as_os_str(), &real)? {
            Some(target) => path = real.join(target),
            None => return Ok(real.join(directory.name())),
        }
    }
    Err(nix::errno::Errno::ELOOP.into())
}

/// The watches for an edited file, and for the files behind it if it is a link.
pub(crate) fn watches(path: &Path) -> Vec<Watch> {
    let mut paths = vec![path.to_owned()];
    if path.is_symlink() {
        paths.extend(led_to(path));
    }
    paths.into_iter().map(|path| Watch::Path { path: path.into(), children: false }).collect()
}

/// Changes the file itself, or the draft of the run's group.
fn change_in_run(
    at: &impl Location,
    new_file: NewFile,
    cx: &Context,
    plan: &dyn Fn(&[u8]) -> EditPlan,
    save: &SaveHook<'_>,
) -> Result<Outcome, String> {
    match &cx.edits {
        Some(group) => group.change(at, new_file, cx.apply, plan, save),
        None => change(at, new_file, cx.apply, plan, save, cx.validation.as_deref()),
    }
}

/// `save` gets the old and the new content before anything is written.
fn change(
    at: &impl Location,
    new_file: NewFile,
    apply: bool,
    plan: &dyn Fn(&[u8]) -> EditPlan,
    save: &SaveHook<'_>,
    validation: Option<&dyn Validation>,
) -> Result<Outcome, String> {
    path_lock::alone(at.path(), || {
        for _ in 0..TRIES {
            let old = read(at)?;
            let planned = prepare(at, old.as_ref().map(|old| &*old.bytes), plan, save)?;
            let Some(Edit { content, step }) = planned else { return Ok(Outcome::Unchanged) };
            let words = step.to_owned() + hard_link_note(has_other_names(old.as_ref()));
            if !apply {
                return Ok(Outcome::WouldChange(words));
            }
            if replace(at, old.as_ref(), new_file, &content, validation)? {
                return Ok(Outcome::Changed(words));
            }
        }
        let path = at.path().display();
        Err(format!(
            "another program changed {path} {TRIES} times during this run; check which \
             programs write to it"
        ))
    })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::fs;
    use std::fs::File;
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::kind::file_edit::{Edit, read};

    #[test]
    fn rewritten_or_replaced_file_counts_as_another() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let other = dir.path().join("g");
        let time = |path: &Path, seconds| {
            let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(seconds);
            File::options().write(true).open(path).unwrap().set_modified(time).unwrap();
        };
        fs::write(&path, "x").unwrap();
        fs::write(&other, "x").unwrap();
        time(&path, 1);
        let at = ConfinedPath::from(&path);
        let before = read(&at).unwrap();
        assert!(read(&at).unwrap() == before);
        time(&path, 2);
        assert!(read(&at).unwrap() != before);
        time(&other, 1);
        fs::rename(&other, &path).unwrap();
        assert!(read(&at).unwrap() != before);
    }

    #[test]
    fn file_with_another_mode_counts_as_another() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let at = ConfinedPath::from(file.path());
        let before = read(&at).unwrap();
        fs::set_permissions(&file, PermissionsExt::from_mode(0o640)).unwrap();
        assert!(read(&at).unwrap() != before);
    }

    #[test]
    fn edit_starts_over_after_a_concurrent_write() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let first = Cell::new(true);
        let outcome = file(&ConfinedPath::from(&path), true, |old| {
            if first.replace(false) {
                fs::write(&path, "theirs\n").unwrap();
            }
            Ok(Some(Edit { content: [old, b"ours\n"].concat(), step: "line added" }))
        });
        assert_eq!(outcome, Ok(Outcome::Changed("line added".to_owned())));
        assert_eq!(fs::read_to_string(&path).unwrap(), "theirs\nours\n");
    }
}
