//! Records the paths of an archive in the ledger. The kind `file` undoes each of them.

use std::io;
use std::path::Path;

use async_trait::async_trait;

use super::ARCHIVE;
use super::plan::Plan;
use crate::kind::fields::text;
use crate::kind::file::clean;
use crate::kind::file::plan::Rights;
use crate::kind::file::root::{Root, go_on};
use crate::kind::file::snapshot::MISSING;
use crate::kind::file::tree_rights::unless_gone;
use crate::kind::file::undo::{Files, Intent};
use crate::kind::ledger::{Claim, Effect, Entry, Fate, Job, Part, Revision, Undo};
use crate::kind::{Context, Recorder};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;

#[derive(Debug)]
pub(super) struct Archives;

#[async_trait]
impl Undo for Archives {
    fn claims(&self, id: &ResourceId, fields: &Fields) -> Vec<Claim> {
        // The second part is this resource's alone, so a plan notices when the resource leaves.
        let mut parts = vec![Part::Existence, Part::Field(id.to_string())];
        parts.extend(text(fields, "owner").map(|_| Part::Owner));
        parts.extend(text(fields, "group").map(|_| Part::Group));
        Claim::all(&clean(text(fields, "path").unwrap_or(id.name())), parts)
    }

    async fn undo(&self, job: &Job) -> Result<Effect, String> {
        Files.undo(job).await
    }
}

/// Writes the entries for all paths of a plan.
pub(super) fn record(
    base: &Path,
    root: &mut Root,
    plan: &Plan<'_>,
    cx: &Context,
) -> io::Result<()> {
    let Some(recorder) = &cx.recorder else { return Ok(()) };
    take_over(base, plan, recorder)?;

    let mut record = |path: &Path, rights, has_content, new| {
        go_on(&cx.cancel)?;
        let place = unless_gone(root.at(path))?;
        let intent = Intent { path: &base.join(path), place, rights, has_content, new };
        intent.record(recorder, &cx.state_dir).map_err(io::Error::other)
    };
    for path in &plan.removals {
        if !recorder.has_created(&base.join(path).to_string_lossy()) {
            record(path, Rights::default(), true, Some(MISSING.to_owned()))?;
        }
    }
    for step in &plan.steps {
        // What the agent has created is deleted, whatever its owner and mode.
        let is_created = step.action == super::plan::Action::Create
            || recorder.has_created(&base.join(step.path).to_string_lossy());
        let rights = if is_created { Rights::default() } else { step.rights };
        record(
            step.path,
            rights,
            !step.item.is_directory(),
            step.writes().then(|| step.item.token()),
        )?;
    }
    Ok(())
}

/// Claims the paths that a leaving archive shares with this one, as after a change of its name.
fn take_over(base: &Path, plan: &Plan<'_>, recorder: &Recorder) -> io::Result<()> {
    let is_taken = |entry: &&Entry| {
        let is_planned = |path| plan.steps.binary_search_by(|step| step.path.cmp(path)).is_ok();
        matches!(entry.fate, Fate::Due(_) | Fate::Held(_))
            && entry.owner.id().kind() == ARCHIVE
            && Path::new(&entry.claim.object).strip_prefix(base).is_ok_and(is_planned)
    };
    let taken = |entry: &Entry| Entry {
        fate: Fate::Managed,
        owner: (recorder.owner)(&entry.claim.aspect),
        ..entry.clone()
    };

    let revised = recorder.ledger.revise(|all| Revision {
        changed: all.values().filter(is_taken).map(taken).collect(),
        ..Revision::default()
    });
    revised.map_err(io::Error::other)
}

/// Ends the entries of the paths that the agent has created and now removed, so that the ledger
/// does not grow with every release.
pub(super) fn forget_removed(base: &Path, plan: &Plan<'_>, cx: &Context) -> io::Result<()> {
    let Some(recorder) = &cx.recorder else { return Ok(()) };
    let mut ended = Vec::new();
    for path in plan.removals.iter().map(|path| base.join(path)) {
        let entry = recorder.entry(&Claim::new(path.to_string_lossy(), Part::Existence));
        if let Some(entry) = entry.filter(|it| it.is_creation() && path.symlink_metadata().is_err())
        {
            ended.push(entry.n);
        }
    }
    recorder.ledger.revise(|_| Revision { ended, ..Revision::default() }).map_err(io::Error::other)
}
