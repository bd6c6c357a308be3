//! Implements `check`: runs each chapter on new nodes, and compares it with its text and its
//! record.

mod junit;
mod pages;
mod second_try;
mod stamp;
mod summary;

use std::collections::BTreeSet;
use std::fs;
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
use crate::record::Observed;
use crate::render::plain;
use crate::run::requirements::{self, Machine};
use lab::paths::Exit;
use lab::ui::Ui;

/// Checks these pages. `is_whole_book` says that the user has not chosen among the chapters.
pub fn run(
    project: &Project,
    pages: &[Page],
    options: &Options,
    is_whole_book: bool,
) -> anyhow::Result<ExitCode> {
    let started = Instant::now();
    let is_whole_book = is_whole_book && project.is_book();
    if let Some(file) = &options.junit {
        project.limit().check_result(file)?;
        // Check now that the JUnit file is writable, because running the chapters takes minutes. Do
        // not truncate the file: the old results should stay until there are new ones.
        let opened = fs::OpenOptions::new().create(true).append(true).open(file);
        opened.with_context(|| format!("cannot write {}", file.display()))?;
    }
    if is_whole_book {
        report::unlisted(project, &documents::all(project)?)?;
    }
    trial::prepare(project, pages, options)?;

    let check = Check::new(project, pages, options)?;
    let (all, second) = second_try::rounds(pages, options, &|page| check.chapter(page))?;

    if let Some(file) = &options.junit {
        fs::write(file, junit::report(&all))?;
    }
    let mut has_passed = summary::print(project, &all, &second, options.json, started.elapsed());
    let has_run_all = all.iter().all(|trial| trial.lacking.is_none());
    if !has_run_all && std::env::var_os("CI").is_some() {
        eprintln!("error: this machine cannot run some chapters, but in CI all chapters must run");
        has_passed = false;
    }
    if is_whole_book && check.has_all_blocks && has_run_all {
        has_passed &= check.whole_book(&all, has_passed && options.skip.is_empty())?;
    }
    Ok(if has_passed { ExitCode::SUCCESS } else { ExitCode::from(Exit::FAILED) })
}

/// What the chapters of one check share.
struct Check<'a> {
    project: &'a Project,
    options: &'a Options,
    /// Whether each chapter is compared from its first block to its last.
    has_all_blocks: bool,
    machine: Machine,
    /// The digest of the toolkit's program.
    toolkit: String,
    stamp: Mutex<Stamp>,
}

impl<'a> Check<'a> {
    fn new(project: &'a Project, pages: &[Page], options: &'a Options) -> anyhow::Result<Self> {
        let has_needs = pages.iter().any(|page| !needs(page).is_empty());
        let toolkit = lab::surroundings::get().toolkit.as_ref().filter(|_| project.is_book());
        let stamp = if project.is_book() { stamp::begin(project) } else { Stamp::default() };
        Ok(Check {
            project,
            options,
            has_all_blocks: options.block.is_none() && options.from_block.is_none(),
            machine: if has_needs { requirements::ask()? } else { Machine::default() },
            toolkit: document::sum(&toolkit.map(fs::read).transpose()?.unwrap_or_default()),
            stamp: Mutex::new(stamp),
        })
    }

    /// Checks one chapter, and prints its differences.
    fn chapter(&self, page: &Page) -> anyhow::Result<Trial> {
        let Check { project, options, .. } = *self;
        let logs = project.logs(&page.chapter.name);
        let mut trial = second_try::keep_going(page, &logs, options, self.skip_or_run(page))?;

        report::warnings(project, &trial.warnings);
        if !options.json {
            report::drifts(project, "", &trial.drifts);
        }
        for drift in &mut trial.drifts {
            drift.next = project.hint(&drift.next);
            report::annotate(project, "error", &drift.at, &drift.report());
        }
        Ok(trial)
    }

    fn skip_or_run(&self, page: &Page) -> anyhow::Result<Trial> {
        let Check { project, options, .. } = *self;
        let chapter = &page.chapter;
        let image = match chapter.header.making {
            Making::Nothing => String::new(),
            _ => requirements::image(project, chapter, Ui::new(options.json, options.jobs > 1))?,
        };

        let key = self.cache_key(chapter, &image);
        // CI must not rely on the results of earlier runs.
        let may_skip = key.is_some() && !options.no_cache && std::env::var_os("CI").is_none();
        if let Some(known) =
            checked::current(project, chapter).filter(|it| may_skip && it.key == key)
            && outdated(project, &Trial::idle(page))?.is_empty()
        {
            note(options, &format!("chapter {}  unchanged since it last passed", chapter.name));
            let Note { fired, daemons, pictures, circumstances, .. } = known;
            let observed = Observed { fired, daemons, figures: pictures, ..Observed::default() };
            let circumstances = Some(circumstances);
            return Ok(Trial { known: true, observed, circumstances, ..Trial::idle(page) });
        }
        if let Some(why) = lacking(page, &self.machine) {
            note(options, &format!("chapter {}  not run here: {why}", chapter.name));
            return Ok(Trial { lacking: Some(why), ..Trial::idle(page) });
        }

        self.run(page, key)
    }

    /// Runs a chapter, compares it with its record, and notes whether it has passed.
    fn run(&self, page: &Page, key: Option<String>) -> anyhow::Result<Trial> {
        let Check { project, options, .. } = *self;
        let chapter = &page.chapter;
        let inputs = checked::inputs(project, chapter);
        let stop = if options.keep_going { Stop::Never } else { Stop::AtDifference };
        let is_strict = project.overrides.is_strict(chapter);
        let policy = Policy { stop, is_strict, ..Policy::default() };

        let mut result = trial::run(project, page, options, &policy, |cluster| {
            if chapter.header.needs_toolkit() {
                let mut stamp = self.stamp.lock().unwrap_or_else(PoisonError::into_inner);
                stamp::add_versions(&mut stamp, cluster);
            }
            Ok(())
        });
        if let Ok(trial) = &mut result {
            trial.drifts.extend(outdated(project, trial)?);
        }

        let passed = result.as_ref().ok().filter(|trial| trial.drifts.is_empty());
        let note = passed.map(|trial| Note {
            inputs,
            circumstances: trial.circumstances.clone().unwrap_or_default(),
            daemons: trial.observed.daemons.clone(),
            pictures: trial.observed.figures.clone(),
            key: key.filter(|_| trial.warnings.is_empty()),
            fired: trial.observed.fired.clone(),
        });
        if self.has_all_blocks || note.is_none() {
            checked::save(project, chapter, note);
        }
        result
    }

    /// `None` if the result of this run says nothing about the next one.
    fn cache_key(&self, chapter: &Chapter, image: &str) -> Option<String> {
        let Check { project, options, .. } = *self;
        let has_internet = chapter.header.machines.as_ref().is_some_and(|it| it.internet);
        if has_internet || !project.is_book() || !self.has_all_blocks || options.repeat > 1 {
            return None;
        }

        Some(checked::key(project, chapter, image, &self.toolkit))
    }

    /// Returns whether the book passes as a whole. If all chapters have passed too, stamps it.
    fn whole_book(self, all: &[Trial], have_all_passed: bool) -> anyhow::Result<bool> {
        let fired = all.iter().flat_map(|trial| &trial.observed.fired).collect();
        let wrong = overall(self.project, have_all_passed.then_some(&fired))?;
        wrong.iter().for_each(|wrong| eprintln!("error: {wrong}"));

        // The stamp of quorate's own book names the programs of its nodes, so these must have run.
        let is_complete = !self.project.is_own() || all.iter().all(|trial| !trial.known);
        if have_all_passed && wrong.is_empty() && is_complete {
            let stamp = self.stamp.into_inner().unwrap_or_else(PoisonError::into_inner);
            stamp::finish(self.project, stamp, all)?;
        }
        Ok(wrong.is_empty())
    }
}

/// How a chapter, its files and its new figures differ from its record, apart from failed blocks.
fn outdated(project: &Project, trial: &Trial) -> anyhow::Result<Vec<Drift>> {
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
    for (index, seen) in &trial.observed.seen {
        drifts.extend(stale::figure(chapter, &chapter.blocks[*index], seen, record));
    }
    drifts.retain(|drift| trial.drifts.iter().all(|known| known.label != drift.label));
    Ok(drifts)
}

/// The features that `doctor` must confirm. On nodes without an agent, an event reports by itself
/// if the machine cannot do it.
fn needs(page: &Page) -> &[Need] {
    let header = &page.chapter.header;
    if header.needs_toolkit() { &header.needs } else { &[] }
}

/// Finds the chapter's first requirement that this machine does not meet. Returns that
/// requirement's name and the reason.
fn lacking(page: &Page, machine: &Machine) -> Option<String> {
    let why = |need: &Need| machine.lacks(*need).map(|why| format!("{}: {why}", need.name()));
    needs(page).iter().find_map(why)
}

/// Checks the book as a whole. If all blocks ran, `fired` names the redaction rules that matched.
/// Each rule that applies to all chapters must be among them. The book must also meet its size
/// requirements. For example, it must have enough code blocks that run commands.
fn overall(project: &Project, fired: Option<&BTreeSet<&String>>) -> anyhow::Result<Vec<String>> {
    let mut wrong = Vec::new();
    if let Some(fired) = fired {
        let rules = records::rules(project)?;
        let idle = rules.general().filter(|name| !fired.contains(&(*name).to_owned()));
        wrong.extend(idle.map(|name| {
            format!("redaction rule `{name}` matched nothing; remove it or limit its scope")
        }));
    }
    let pages = documents::all(project)?;
    let chapters: Vec<_> = pages.iter().map(|page| &page.chapter).collect();
    let bounds = if project.is_own() { size::OURS } else { size::ANY };
    wrong.extend(size::missed(&chapters, &bounds));
    Ok(wrong)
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
        assert_eq!(overall(&project, Some(&fired)).unwrap(), Vec::<String>::new());
    }
}
