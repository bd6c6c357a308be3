//! Checks each version of each collected file against the promise of the book's chapter on trust.
//!
//! A collecting host may lag behind, so a version need not have the newest exports. But for each
//! exporting host, its versions must follow the edits of that host in their order.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use super::absence::{down_since, may_have_expired, recent};
use super::findings::{Breach, Finding};
use super::goals::shortfalls;
use super::timeline::{CollectedFile, Event, Layout, Moment};
use crate::chaos::recipes::{Entries, Recipe};

/// Returns all findings of a run, ordered by time.
pub(super) fn judge(layout: &Layout, moments: &[Moment]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in layout.files() {
        findings.extend(judge_file(layout, moments, file));
    }
    for (index, moment) in moments.iter().enumerate() {
        let Event::Awaited(goal) = &moment.event else { continue };
        let past = &moments[..=index];
        for short in shortfalls(layout, past, goal) {
            findings.push(finding(past, short.file, short.breach, short.detail));
        }
    }
    findings.sort_by_key(|finding| finding.at);
    findings
}

/// A finding for the last moment of `past`.
fn finding(past: &[Moment], file: CollectedFile, breach: Breach, detail: String) -> Finding {
    let at = past.last().map_or(Duration::ZERO, |moment| moment.at);
    let faults = recent(past).iter().filter(|moment| moment.event.is_fault()).cloned().collect();
    Finding { breach, file, at, detail, was_reloaded: false, faults }
}

/// Judges the versions of one file, and the versions that its service has read.
fn judge_file(layout: &Layout, moments: &[Moment], file: CollectedFile) -> Vec<Finding> {
    // The record of a reload can arrive after a later version of the file, so each has its order.
    let mut on_disk = Versions::new(layout, file);
    let mut in_service = Versions::new(layout, file);
    let mut was_deleted_by_test = false;
    for (index, moment) in moments.iter().enumerate() {
        let past = &moments[..=index];
        match &moment.event {
            Event::Deleted(it) if *it == file => was_deleted_by_test = true,
            Event::Changed { file: it, text } if *it == file => match text {
                Some(text) => on_disk.add(past, text),
                None if was_deleted_by_test => was_deleted_by_test = false,
                None => on_disk.add(past, &file.recipe.render(&Entries::new())),
            },
            Event::Reloaded { file: it, text } if *it == file => in_service.add(past, text),
            _ => {}
        }
    }

    let mut all = on_disk.findings;
    for (text, reloaded) in in_service.findings {
        let mut same = all.iter_mut().filter(|(written, _)| *written == text).peekable();
        if same.peek().is_some() {
            same.for_each(|(_, finding)| finding.was_reloaded = true);
        } else {
            all.push((text, Finding { was_reloaded: true, ..reloaded }));
        }
    }
    all.into_iter().map(|(_, finding)| finding).collect()
}

/// Follows the versions of one file.
struct Versions {
    file: CollectedFile,
    exporters: BTreeMap<u8, Progress>,
    /// Each finding, with the text of its version.
    findings: Vec<(String, Finding)>,
}

/// What the versions of a file have shown of one exporting host.
#[derive(Default)]
struct Progress {
    /// The newest edit that the file must have seen, as an index into the moments of the run.
    newest_edit: Option<usize>,
    /// Since when the file lacks this host.
    missing_since: Option<Duration>,
}

impl Versions {
    fn new(layout: &Layout, file: CollectedFile) -> Versions {
        let exporters = layout.all().into_iter().map(|host| (host, Progress::default()));
        Versions { file, exporters: exporters.collect(), findings: Vec::new() }
    }

    /// Judges the version that appeared at the last moment of `past`.
    fn add(&mut self, past: &[Moment], text: &str) {
        let file = self.file;
        let is_listed =
            |host: &u8| self.exporters.contains_key(host) && file.recipe.lists(file.host, *host);
        let Some(entries) = file.recipe.parse(text).filter(|all| all.keys().all(is_listed)) else {
            let finding = finding(past, file, Breach::Invented, format!("it is {text:?}"));
            self.findings.push((text.to_owned(), finding));
            return;
        };

        let mut details: BTreeMap<Breach, Vec<String>> = BTreeMap::new();
        for (exporter, progress) in &mut self.exporters {
            let entry = Entry { past, file, exporter: *exporter };
            let wrong = match entries.get(exporter) {
                Some(edition) => entry.judge_present(progress, *edition),
                None if file.recipe.lists(file.host, *exporter) => entry.judge_missing(progress),
                None => None,
            };
            if let Some((breach, detail)) = wrong {
                details.entry(breach).or_default().push(format!("h{exporter} {detail}"));
            }
        }
        for (breach, details) in details {
            self.findings.push((text.to_owned(), finding(past, file, breach, details.join(", "))));
        }
    }
}

/// The entry of one exporting host, in the version that appeared at the last moment of `past`.
struct Entry<'a> {
    past: &'a [Moment],
    file: CollectedFile,
    exporter: u8,
}

impl Entry<'_> {
    fn judge_present(&self, progress: &mut Progress, edition: u32) -> Option<(Breach, String)> {
        let missing_since = progress.missing_since.take();
        let Some(edit) = self.find_edit(0, Some(edition)) else {
            return Some((Breach::Invented, format!("has not exported edition {edition}")));
        };
        let newest = progress.newest_edit.replace(edit)?;
        if edit < newest {
            let newer = &self.past[newest];
            return Some((Breach::WentBack, format!("has edition {edition} again ({newer})")));
        }
        let stayed_down = down_since(self.past, self.exporter)? < missing_since?;
        (edit == newest && stayed_down).then(|| (Breach::WentBack, "is back while dead".to_owned()))
    }

    fn judge_missing(&self, progress: &mut Progress) -> Option<(Breach, String)> {
        if progress.missing_since.is_some() {
            return None;
        }
        progress.missing_since = self.past.last().map(|moment| moment.at);

        let recent = recent(self.past);
        let has_happened = |event: Event| recent.iter().any(|moment| moment.event == event);
        let lost_state = has_happened(Event::LostStateDirectory(self.file.host));
        let is_sealed = self.file.recipe == Recipe::Grants;
        // A host need not wait for an export that is refused: while a recipient has no key yet, or
        // while the host's former identity still has its name.
        let is_awaited = self.exporter == self.file.host && !is_sealed && !lost_state;
        let may_have_expired = |lifetime| may_have_expired(recent, self.exporter, lifetime);
        let may_be_dead = self.file.recipe.lifetime().is_some_and(may_have_expired);
        let is_on_its_way = progress.newest_edit.is_none();
        if !is_awaited && (may_be_dead || is_on_its_way) {
            return None;
        }
        if let Some(withdrawal) = self.find_edit(progress.newest_edit.unwrap_or(0), None) {
            progress.newest_edit = Some(withdrawal);
            return None;
        }

        let breach = if is_sealed && (lost_state || has_happened(Event::LostKey(self.file.host))) {
            Breach::LostUnusableEntry
        } else if is_outage(recent) {
            // No news can have arrived, so the version comes from an older state.
            Breach::WentBack
        } else if is_awaited {
            Breach::LostOwnEntry
        } else {
            Breach::LostRunningHost
        };
        Some((breach, "is missing".to_owned()))
    }

    /// The index of the exporting host's first edit to this edition, from the index `first` on.
    fn find_edit(&self, first: usize, edition: Option<u32>) -> Option<usize> {
        let edit = Event::Edited { host: self.exporter, recipe: self.file.recipe, edition };
        (first..self.past.len()).find(|index| self.past[*index].event == edit)
    }
}

fn is_outage(past: &[Moment]) -> bool {
    let is_change = |event: &&Event| matches!(event, Event::OutageBegan | Event::OutageEnded);
    past.iter().map(|moment| &moment.event).rfind(is_change) == Some(&Event::OutageBegan)
}
