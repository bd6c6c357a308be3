//! Implements `check`, which takes each page to its verdict.
//!
//! The caller has selected and parsed the pages. Each chapter then runs on new nodes, and is
//! compared with its text and with its *record*, the output that `accept` has stored in
//! `verified/`. The result is a `Trial`, and each difference in it is a `Drift`. A chapter that
//! has passed before is skipped if nothing that it depends on has changed.
//!
//! If a whole book passes, it gets a `Stamp`, which tells readers when and with which programs
//! the book was last verified.

mod junit;
mod pages;
mod second_try;
mod stamp;
mod summary;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use anyhow::Context as _;

pub use self::junit::junit_of;
use super::report::{self, note};
use super::select::Options;
use super::trial::{self, Trial};
use crate::document::{self, Chapter, Making, Need};
use crate::judge::{Drift, Policy, Stop, size, stale};
use crate::project::checked::{self, Note};
use crate::project::provenance::Stamp;
use crate::project::{Page, Project, documents, inputs, records};
use crate::record::ChapterResult;
use crate::render::plain;
use crate::run::requirements::{self, Machine};
use lab::paths::Exit;
use lab::ui::Ui;

/// Checks `pages`, and prints a summary. `is_whole_book` says that the user has not chosen among
/// the chapters.
pub fn run(
    project: &Project,
    pages: &[Page],
    options: &Options,
    is_whole_book: bool,
) -> anyhow::Result<ExitCode> {
    let started = Instant::now();
    let is_whole_book = is_whole_book && project.is_book();

    // Running the chapters takes minutes, so everything that can fail quickly comes first.
    if let Some(file) = &options.junit {
        ensure_writable(project, file)?;
    }
    if is_whole_book {
        report::ensure_all_listed(project, &documents::all(project)?)?;
    }
    trial::prepare(project, pages, options)?;

    let check = Check::new(project, pages, options, is_whole_book)?;
    let (trials, passed_on_retry) =
        second_try::run_rounds(pages, options, &|page| check.check_chapter(page))?;

    if let Some(file) = &options.junit {
        fs::write(file, junit::report(&trials))?;
    }
    let mut has_passed =
        summary::print(project, &trials, &passed_on_retry, options.json, started.elapsed());

    let has_run_all = trials.iter().all(|trial| trial.missing_feature.is_none());
    if !has_run_all && is_ci() {
        eprintln!("error: this machine cannot run some chapters, but in CI all chapters must run");
        has_passed = false;
    }

    let covers_every_block = is_whole_book && check.has_all_blocks && has_run_all;
    if covers_every_block {
        let have_all_passed = has_passed && options.skip.is_empty();
        has_passed &= check.finish_book(&trials, have_all_passed)?;
    }
    Ok(if has_passed { ExitCode::SUCCESS } else { ExitCode::from(Exit::FAILED) })
}

/// Fails if the result file cannot be written. The old results stay until there are new ones.
fn ensure_writable(project: &Project, file: &Path) -> anyhow::Result<()> {
    project.limit().check_result(file)?;
    let opened = fs::OpenOptions::new().create(true).append(true).open(file);
    opened.with_context(|| format!("cannot write {}", file.display()))?;
    Ok(())
}

fn is_ci() -> bool {
    std::env::var_os("CI").is_some()
}

/// The state that the chapters of one check share. Several of them may run at the same time.
struct Check<'a> {
    project: &'a Project,
    options: &'a Options,
    /// Whether each chapter is compared from its first block to its last.
    has_all_blocks: bool,
    /// The features of this machine. They are probed only if a chapter needs one.
    machine: Option<Machine>,
    /// The digest of the toolkit's program, which is part of the cache key.
    toolkit_digest: String,
    /// Collects the versions of the programs on the nodes. Only a whole book gets a stamp.
    stamp: Option<Mutex<Stamp>>,
}

impl<'a> Check<'a> {
    fn new(
        project: &'a Project,
        pages: &[Page],
        options: &'a Options,
        is_whole_book: bool,
    ) -> anyhow::Result<Self> {
        let stamp = is_whole_book.then(|| Mutex::new(stamp::begin(project)));
        let has_needs = pages.iter().any(|page| !needed_features(page).is_empty());
        let machine = has_needs.then(requirements::probe_machine).transpose()?;
        let toolkit = match &lab::surroundings::get().toolkit {
            Some(program) if project.is_book() => fs::read(program)?,
            _ => Vec::new(),
        };

        Ok(Check {
            project,
            options,
            has_all_blocks: options.block.is_none() && options.from_block.is_none(),
            machine,
            toolkit_digest: document::sum(&toolkit),
            stamp,
        })
    }

    /// Checks one chapter, and prints its differences.
    fn check_chapter(&self, page: &Page) -> anyhow::Result<Trial> {
        let Check { project, options, .. } = *self;
        let logs = project.logs(&page.chapter.name);
        let mut trial =
            second_try::error_as_failed_trial(page, &logs, options, self.skip_or_run(page))?;

        report::print_warnings(project, &trial.warnings);
        if !options.json {
            report::print_drifts(project, "", &trial.drifts);
        }
        for drift in &mut trial.drifts {
            drift.advice = project.hint(&drift.advice);
            report::annotate(project, "error", &drift.at, &drift.report());
        }
        Ok(trial)
    }

    /// Runs a chapter, unless its result is cached or this machine cannot run it.
    fn skip_or_run(&self, page: &Page) -> anyhow::Result<Trial> {
        let Check { project, options, .. } = *self;
        let chapter = &page.chapter;
        let image = match chapter.header.making {
            Making::Nothing => String::new(),
            _ => requirements::image(project, chapter, Ui::new(options.json, options.jobs > 1))?,
        };

        let cache_key = self.cache_key(chapter, &image);
        if let Some(trial) = self.cached_trial(page, cache_key.as_deref())? {
            note(options, &format!("chapter {}  unchanged since it last passed", chapter.name));
            return Ok(trial);
        }
        if let Some(why) = self.machine.as_ref().and_then(|machine| missing_feature(page, machine))
        {
            note(options, &format!("chapter {}  not run here: {why}", chapter.name));
            return Ok(Trial { missing_feature: Some(why), ..Trial::not_run(page) });
        }
        self.run_chapter(page, cache_key)
    }

    /// The key under which a pass is cached. `None` if this run says nothing about the next one.
    fn cache_key(&self, chapter: &Chapter, image: &str) -> Option<String> {
        let machines = chapter.header.machines.as_ref();
        let has_internet = machines.is_some_and(|machines| machines.internet);
        let is_one_full_run = self.has_all_blocks && self.options.repeat <= 1;
        if has_internet || !is_one_full_run || !self.project.is_book() {
            return None;
        }
        Some(checked::key(self.project, chapter, image, &self.toolkit_digest))
    }

    /// The result of an earlier pass with the same cache key, if this check may rely on it.
    fn cached_trial(&self, page: &Page, cache_key: Option<&str>) -> anyhow::Result<Option<Trial>> {
        let Some(last_pass) = checked::current(self.project, &page.chapter) else {
            return Ok(None);
        };
        // CI must not rely on the results of earlier runs.
        let may_use_cache = !self.options.no_cache && !is_ci();
        let has_same_key = cache_key.is_some() && last_pass.key.as_deref() == cache_key;
        if !may_use_cache || !has_same_key {
            return Ok(None);
        }
        if !drifts_from_record(self.project, &Trial::not_run(page))?.is_empty() {
            return Ok(None);
        }

        let Note { fired, daemons, pictures, circumstances, .. } = last_pass;
        let observed = ChapterResult {
            matched_rules: fired,
            daemons,
            figures: pictures,
            ..ChapterResult::default()
        };
        let circumstances = Some(circumstances);
        Ok(Some(Trial { is_cached: true, observed, circumstances, ..Trial::not_run(page) }))
    }

    /// Runs a chapter, compares it with its record, and notes whether it has passed.
    fn run_chapter(&self, page: &Page, cache_key: Option<String>) -> anyhow::Result<Trial> {
        let Check { project, options, .. } = *self;
        let chapter = &page.chapter;
        let inputs = checked::inputs(project, chapter);
        let stop = if options.keep_going { Stop::Never } else { Stop::AtDifference };
        let is_strict = project.overrides.is_strict(chapter);
        let policy = Policy { stop, is_strict, ..Policy::default() };

        let mut result = trial::run(project, page, options, &policy, |cluster| {
            if let Some(stamp) = &self.stamp
                && chapter.header.needs_toolkit()
            {
                let mut stamp = stamp.lock().unwrap_or_else(PoisonError::into_inner);
                stamp::add_versions(&mut stamp, cluster);
            }
            Ok(())
        });
        if let Ok(trial) = &mut result {
            trial.drifts.extend(drifts_from_record(project, trial)?);
        }

        match &result {
            Ok(trial) if trial.drifts.is_empty() => {
                // A pass of only some blocks says nothing about the chapter.
                if self.has_all_blocks {
                    checked::save(project, chapter, Some(note_of_pass(trial, inputs, cache_key)));
                }
            }
            // Any failure invalidates an earlier pass.
            _ => checked::save(project, chapter, None),
        }
        result
    }

    /// Checks the book as a whole, and returns whether it passes. If all chapters have passed too,
    /// stamps the book.
    fn finish_book(self, trials: &[Trial], have_all_passed: bool) -> anyhow::Result<bool> {
        // After a failure, a redaction rule may be unused only because its block did not run.
        let matched_rules = trials.iter().flat_map(|trial| &trial.observed.matched_rules).collect();
        let errors = errors_of_book(self.project, have_all_passed.then_some(&matched_rules))?;
        for error in &errors {
            eprintln!("error: {error}");
        }

        // The stamp of quorate's own book lists the program versions on the nodes. A cached
        // chapter has started no nodes, so its versions would be missing.
        let is_stamp_complete =
            !self.project.is_own() || trials.iter().all(|trial| !trial.is_cached);
        let deserves_stamp = have_all_passed && errors.is_empty() && is_stamp_complete;
        if let Some(stamp) = self.stamp
            && deserves_stamp
        {
            let stamp = stamp.into_inner().unwrap_or_else(PoisonError::into_inner);
            stamp::finish(self.project, stamp, trials, self.machine)?;
        }
        Ok(errors.is_empty())
    }
}

/// Describes a passed chapter for later checks, and for the build.
fn note_of_pass(trial: &Trial, inputs: String, cache_key: Option<String>) -> Note {
    Note {
        inputs,
        circumstances: trial.circumstances.clone().unwrap_or_default(),
        daemons: trial.observed.daemons.clone(),
        pictures: trial.observed.figures.clone(),
        // A note does not keep warnings, so a chapter that has some must run again.
        key: if trial.warnings.is_empty() { cache_key } else { None },
        fired: trial.observed.matched_rules.clone(),
    }
}

/// Compares a chapter, its files and its new figures with its record. Leaves out the blocks that
/// have already failed in `trial`.
fn drifts_from_record(project: &Project, trial: &Trial) -> anyhow::Result<Vec<Drift>> {
    let chapter = &trial.page.chapter;
    if !chapter.is_recorded {
        return Ok(Vec::new());
    }

    let record = &records::read(project, &chapter.name)?;
    let mut drifts = stale::of_chapter(chapter, record, &inputs::files(project, chapter));
    if drifts.is_empty() {
        drifts = plain::drifts(project, chapter, record);
    }
    drifts.extend(stale::secrets(chapter, record));
    for (index, block_result) in &trial.observed.blocks {
        drifts.extend(stale::figure(chapter, &chapter.blocks[*index], block_result, record));
    }

    drifts.retain(|drift| trial.drifts.iter().all(|reported| reported.label != drift.label));
    Ok(drifts)
}

/// The features of this machine that must be probed before a chapter runs. Nodes without an agent
/// need no probe: there, an event such as `partition` reports by itself if the machine lacks one.
fn needed_features(page: &Page) -> &[Need] {
    let header = &page.chapter.header;
    if header.needs_toolkit() { &header.needs } else { &[] }
}

/// The first feature that the chapter needs and this machine lacks, as `NAME: REASON`.
fn missing_feature(page: &Page, machine: &Machine) -> Option<String> {
    for need in needed_features(page) {
        if let Some(why) = machine.lacks(*need) {
            return Some(format!("{}: {why}", need.name()));
        }
    }
    None
}

/// Finds the errors that no single chapter shows: a general redaction rule that is not among the
/// `matched_rules`, if these are known, and a missed size requirement, such as too few commands.
fn errors_of_book(
    project: &Project,
    matched_rules: Option<&BTreeSet<&String>>,
) -> anyhow::Result<Vec<String>> {
    let mut errors = Vec::new();
    if let Some(matched_rules) = matched_rules {
        let rules = records::rules(project)?;
        let unused = rules.general().filter(|name| !matched_rules.contains(&(*name).to_owned()));
        errors.extend(unused.map(|name| {
            format!("redaction rule `{name}` matched nothing; remove it or limit its scope")
        }));
    }

    let pages = documents::all(project)?;
    let chapters: Vec<_> = pages.iter().map(|page| &page.chapter).collect();
    let bounds = if project.is_own() { size::OURS } else { size::ANY };
    errors.extend(size::missed(&chapters, &bounds));
    Ok(errors)
}

#[cfg(test)]
mod tests {

    use super::*;

    /// The required tests run the book in two tiers, so neither of them checks it as a whole.
    #[test]
    fn own_book_passes_as_a_whole_with_its_recorded_output() {
        let project = Project::own().unwrap();
        let mut blocks = Vec::new();
        for page in documents::all(&project).unwrap() {
            blocks.extend(records::read(&project, &page.chapter.name).unwrap().blocks);
        }
        let fired = blocks.iter().flat_map(|block| &block.rules).collect();
        assert_eq!(errors_of_book(&project, Some(&fired)).unwrap(), Vec::<String>::new());
    }
}
