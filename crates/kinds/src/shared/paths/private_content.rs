//! Keeps the private values in a file from other users, from their arrival until they are gone.

use std::fs::{File, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use super::job::FileJob;
use super::mode::Mode;
use super::privacy;
use crate::kind::{self, Context, InGraph, private};
use crate::ledger::{Entry, Ledger, Owner, Recorder};
use quorate_machine::atomic_write::explain;

/// Why the undo of an owner, a group or a mode leaves a path as it is.
pub(crate) const STAYS_PRIVATE: &str =
    "it still holds a private value; to let more users read it, declare its `mode`";

/// What the host knows about the past of its paths.
pub(crate) struct PathFacts<'a> {
    in_graph: &'a InGraph,
    recorder: Option<&'a Recorder>,
    state_dir: &'a Path,
    apply: bool,
}

impl<'a> PathFacts<'a> {
    fn of_run(cx: &'a Context) -> Self {
        let recorder = cx.recorder.as_deref();
        PathFacts { in_graph: &cx.in_graph, recorder, state_dir: &cx.state_dir, apply: cx.apply }
    }

    pub(crate) fn of_job(job: &FileJob<'a>) -> Self {
        let FileJob { in_graph, recorder, state_dir, apply, .. } = *job;
        PathFacts { in_graph, recorder, state_dir, apply }
    }

    pub(crate) fn holds_private_value(&self, path: &Path) -> bool {
        !self.in_graph.notes.private_paths().writers(self.state_dir, path).is_empty()
    }

    pub(crate) fn is_created_by_agent(&self, path: &Path) -> bool {
        let Some(object) = path.to_str() else { return false };
        match self.recorder {
            Some(recorder) => recorder.has_created(object),
            None if self.apply => false,
            // A dry run has no recorder.
            None => Ledger::look(self.state_dir).with(|entries| {
                let is_creation = |entry: &Entry| entry.is_open() && entry.is_creation();
                entries.values().any(|entry| entry.claim.object == object && is_creation(entry))
            }),
        }
    }

    /// The mode for a file with the mode `now` whose content is private, if the agent narrows it.
    /// A file of others may have readers that the agent does not know.
    pub(crate) fn narrowed_mode(&self, path: &Path, now: u32, is_written: bool) -> Option<u32> {
        if privacy::is_private(now) {
            return None;
        }
        // A value that is already there counts as new if the site has just called it private.
        let is_same_site = self.recorder.is_some_and(|recorder| recorder.may_adopt);
        let arrives = is_written || (!is_same_site && !self.holds_private_value(path));
        let narrows =
            arrives && self.in_graph.mode_of(path).is_none() && self.is_created_by_agent(path);
        narrows.then_some(privacy::OWNER_ONLY | (now & 0o100))
    }
}

/// Narrows an existing file for a private line or setting, or fails if all users could read that.
/// `declared` is the `mode` of the file's own resource, which may run later.
pub(crate) fn narrow_for_edit(
    (file, path): (&File, &Path),
    declared: Option<&Mode>,
    is_written: bool,
    cx: &Context,
) -> Result<(), String> {
    let now = file.metadata().map_err(|error| explain(path, &error))?.mode();
    if privacy::is_private(now) {
        return Ok(());
    }
    let mode = match declared {
        Some(declared) if is_written => Some(now & declared.apply(now, false)),
        Some(_) => None,
        None => PathFacts::of_run(cx).narrowed_mode(path, now, is_written),
    };
    match mode.filter(|mode| privacy::is_private(*mode)) {
        None if is_written => Err(format!("cannot edit {}: {}", path.display(), privacy::IS_OPEN)),
        // The edit notices the new mode, and starts over.
        Some(mode) if cx.apply => {
            let narrowed = file.set_permissions(Permissions::from_mode(mode));
            narrowed.map_err(|error| explain(path, &error))
        }
        _ => Ok(()),
    }
}

/// What a run has left in a path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Written {
    PrivateValue,
    /// A line or a setting without a private value.
    OpenEdit,
    /// A whole content without a private value, or nothing at all.
    OpenFile,
}

/// Call this after a run that has succeeded, even if it has changed nothing.
pub(crate) fn note_run(path: &Path, written: Written, cx: &Context) {
    let paths = cx.in_graph.notes.private_paths();
    if !cx.apply {
        return;
    }
    if written == Written::PrivateValue {
        return paths.add(&cx.state_dir, path, cx.in_graph.id().to_string());
    }
    // Without the ledger, a new line does not replace the old one.
    let keeps_old_line = written == Written::OpenEdit && cx.recorder.is_none();
    if keeps_old_line || paths.writers(&cx.state_dir, path).is_empty() {
        return;
    }

    let writer = (written == Written::OpenEdit).then(|| cx.in_graph.id().to_string());
    let (notes, state_dir, path) =
        (cx.in_graph.notes.clone(), cx.state_dir.clone(), path.to_owned());
    let release = move || notes.private_paths().release(&state_dir, &path, writer.as_deref());
    match &cx.validation {
        // A rejection brings the private value back.
        Some(validation) => validation.on_accept(Box::new(release)),
        None => release(),
    }
}

/// Whether a path still holds a private value when the undos of this plan are done.
pub(crate) fn outlasts_undos(path: &Path, job: &kind::UndoJob) -> bool {
    let InGraph { graph, notes, .. } = &job.cx.in_graph;
    let stays = |writer: &String| {
        let is_undone = job.needs.is_emptied_by(&path.to_string_lossy(), writer);
        // In a dry run, the resource has not yet written its new, open content.
        let fields = graph.fields_of(&Owner::parse(writer)).filter(|_| !job.cx.apply);
        !is_undone && fields.is_none_or(private::is_marked)
    };
    notes.private_paths().writers(&job.cx.state_dir, path).iter().any(stays)
}

/// Whether a file with a private value is about to be deleted, and so needs no old permissions.
pub(crate) fn is_deleted_next(path: &Path, job: &kind::UndoJob) -> bool {
    job.needs.is_leaving(&path.to_string_lossy())
        && PathFacts::of_run(&job.cx).holds_private_value(path)
}
