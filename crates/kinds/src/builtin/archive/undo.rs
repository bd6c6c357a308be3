//! Deletes what an archive has created, unless others have changed it or still need it.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use async_trait::async_trait;

use super::error::{ArchiveError, shown_path};
use super::item::Token;
use super::manifest::{Manifest, Record, UndoMark};
use super::neighbours::Neighbour;
use super::plan::removable;
use super::recording::{mark_of, paths_of_others};
use super::survey::{Survey, survey};
use super::turn::Turn;
use super::{stored, write};
use crate::builtin::file::overrides::{Decided, Overrides};
use crate::builtin::file::tree_permissions::unless_gone;
use crate::builtin::pkg;
use crate::kind::fields::text;
use crate::kind::{DELETE, Patience, Profile, Room, Undo, UndoEffect, UndoJob};
use crate::ledger::{Claim, Entry, Owner, Part};
use crate::shared::paths::root::Root;
use quorate_base::disk::CHANGES;
use quorate_base::ident::{ResourceId, counted};
use quorate_base::spec::Fields;
use quorate_base::state_file;
use quorate_machine::path::clean;
use quorate_machine::resource_state::await_changes;

/// How many kept paths get an event of their own.
const KEPT_NAMED: usize = 10;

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

    fn profile(&self, entry: &Entry) -> Profile {
        // A new mount would hide the files.
        let directory = entry.claim.path().and_then(Path::parent);
        let occupies = Vec::from_iter(directory.map(|path| Room::Below(path.to_owned())));
        Profile { occupies, ..Profile::waiting_for(Patience::Site) }
    }

    async fn undo(&self, job: &UndoJob) -> Result<UndoEffect, String> {
        job.blocking(|job| {
            let claim = &job.entry.claim;
            let (Part::Field(resource), Some(directory), Some(mark)) =
                (&claim.aspect, claim.path().and_then(Path::parent), mark_of(&job.entry))
            else {
                return Ok(UndoEffect::kept("its entry in the ledger is damaged"));
            };

            let _turn = Turn::wait_for(directory);
            let removal =
                Removal { job, id: Owner::parse(resource), directory, mark, kept: Vec::new() };
            let failed =
                |error| format!("cannot delete the files in {}/: {error}", directory.display());
            removal.run().map_err(failed)
        })
        .await
    }
}

/// The paths of `once` that the undo has not deleted, if any of them exists. A release that returns
/// to its data must not bring back what the application has deleted, such as an installer.
fn records_of_application(
    records: Vec<Record>,
    survey: &Survey,
    removals: &[usize],
) -> Vec<Record> {
    let mut remaining = Vec::new();
    let mut has_data = false;
    for (index, record) in records.into_iter().enumerate() {
        if record.once && removals.binary_search(&index).is_err() {
            has_data |= survey[index].is_some();
            remaining.push(Record { undo: None, ..record });
        }
    }
    if has_data { remaining } else { Vec::new() }
}

struct Removal<'a> {
    job: &'a UndoJob,
    id: ResourceId,
    directory: &'a Path,
    mark: UndoMark,
    /// The paths that stay, each with the reason.
    kept: Vec<String>,
}

impl Removal<'_> {
    fn run(mut self) -> Result<UndoEffect, ArchiveError> {
        let cx = &self.job.cx;
        let file = stored::file(&cx.state_dir, &self.id, self.directory);
        let mut manifest = Manifest::load(&file, self.directory);
        // The resource may have had an earlier life, which a rollback can still undo.
        let is_last = manifest.records.iter().all(|it| it.undo.is_none_or(|it| it == self.mark));
        manifest.records.retain(|record| record.undo == Some(self.mark));
        for record in &mut manifest.records {
            record.replace_item(None);
            record.pending = true;
        }

        let mut removals = Vec::new();
        let mut remaining = Vec::new();
        if let Some(mut root) = unless_gone(Root::source(self.directory))? {
            let survey = survey(&mut root, &mut manifest, true, &cx.cancel)?;
            removals = self.choose(&manifest.records, &survey);
            self.spare_used_data(&manifest.records, &survey, &mut removals);
            if cx.apply {
                root.managed_names(Path::new(""))?;
                write::remove_all(&mut root, &manifest.records, &removals, cx)?;
                CHANGES.places().add_tree(self.directory);
            }
            remaining = records_of_application(manifest.records, &survey, &removals);
        }

        if cx.apply && is_last {
            if remaining.is_empty() {
                await_changes().map_err(io::Error::other)?;
                state_file::remove(&file)?;
            } else {
                Manifest { records: remaining, ..Manifest::default() }.save(&file)?;
            }
        }
        Ok(self.effect(!removals.is_empty()))
    }

    fn keep(&mut self, path: &Path, why: &str) {
        self.kept.push(format!("{}: {why}", shown_path(path)));
    }

    /// The positions of the paths that are unchanged, and that nothing else needs.
    fn choose(&mut self, records: &[Record], survey: &Survey) -> Vec<usize> {
        let Removal { job, directory, .. } = *self;
        let neighbours = Neighbour::around(&self.id, directory, &job.cx);
        let overrides = Overrides::around(&job.cx.in_graph, directory, Decided::default());
        let of_others = paths_of_others(directory, &job.cx.in_graph);
        let is_managed = |record: &Record, path: &Path| {
            of_others.contains(&record.path) || overrides.at(path).content
        };

        for (record, found) in records.iter().zip(survey) {
            if found.is_some_and(|found| found.token.is_none()) {
                let path = directory.join(&record.path);
                let is_shipped = neighbours.iter().any(|other| other.token_at(&path).is_some());
                if !is_shipped && !is_managed(record, &path) {
                    self.keep(&path, "changed by others");
                }
            }
        }

        let packages = self.packages(records);
        removable(records, survey, &mut |record, token| {
            let path = directory.join(&record.path);
            let is_shipped = neighbours.iter().any(|other| other.needs(&path, token));
            if is_shipped || is_managed(record, &path) {
                return false;
            }

            let object = path.to_string_lossy();
            if let Some(package) = packages.get(&*object) {
                self.keep(&path, &format!("it belongs to the package {package}"));
                return false;
            }
            // In a rollback, the unit may still be that of the bad deploy.
            if !job.is_rollback()
                && let Some(service) = job.needs.user_of_file(&object)
            {
                self.keep(&path, &format!("needed by {service}"));
                return false;
            }
            true
        })
    }

    /// The packages that have come to own some of the paths.
    fn packages(&self, records: &[Record]) -> BTreeMap<String, String> {
        let paths = Vec::from_iter(records.iter().map(|record| self.directory.join(&record.path)));
        pkg::owners(paths.iter().filter_map(|path| path.to_str()))
    }

    /// A directory of `once` stays whole if anything in it stays. The data of the application may
    /// be useless or unprotected without the files that it has not changed.
    fn spare_used_data(&mut self, records: &[Record], survey: &Survey, removals: &mut Vec<usize>) {
        let mut used: Vec<&Path> = Vec::new();
        for (index, record) in records.iter().enumerate().filter(|(_, record)| record.once) {
            let is_directory = survey[index].is_some_and(|it| it.token == Some(Token::Directory));
            let is_inner = used.last().is_some_and(|above| record.path.starts_with(above));
            if is_directory && !is_inner && removals.binary_search(&index).is_err() {
                used.push(&record.path);
                self.keep(&self.directory.join(&record.path), "it belongs to the application");
            }
        }

        let is_used =
            |path: &Path| path.ancestors().any(|above| used.binary_search(&above).is_ok());
        removals.retain(|index| !records[*index].once || !is_used(&records[*index].path));
    }

    fn effect(mut self, has_deleted: bool) -> UndoEffect {
        if self.kept.len() > KEPT_NAMED {
            let more = counted(self.kept.len() - KEPT_NAMED, "more path");
            self.kept.truncate(KEPT_NAMED);
            self.keep(self.directory, &more);
        }

        match (has_deleted, self.kept.is_empty()) {
            (true, true) => UndoEffect::Undone(DELETE),
            (true, false) => UndoEffect::Partly(DELETE, self.kept),
            (false, true) => UndoEffect::Nothing,
            (false, false) => UndoEffect::Kept(self.kept.join("; ")),
        }
    }
}
