//! Implements `book verify` and `book bless`. Both commands run each chapter on its own cluster,
//! and report the results.

mod junit;
mod second_try;
mod summary;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{IsTerminal as _, Write as _};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use anyhow::Context as _;

use super::chapter::block::{Action, Block, Chapter};
use super::chapter::header::{Making, Need};
use super::checks::size;
use super::library::{Files, Library, Page};
use super::output::{timeline, topology};
use super::records::cache::{Around, Cache};
use super::records::compare::Drift;
use super::records::{ChapterRecord, bless, cache, compare};
use super::runner::requirements::Machine;
use super::runner::stage::{Real, Stage as _};
use super::runner::{Outcome, Run, input_files, parallel, requirements};
use super::{chapter, provenance, records, runner};
use lab::paths::{self, Exit};

/// Which chapters to run, and how to report the results.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Options {
    /// Run only this chapter or example; may be given several times
    #[arg(long, value_name = "NAME")]
    pub chapter: Vec<String>,
    /// Do not run this chapter or example; may be given several times
    #[arg(long, value_name = "NAME")]
    pub skip: Vec<String>,
    /// Run a chapter or example up to and including this code block. `cargo xtask book list` shows
    /// the IDs of the blocks
    #[arg(long, value_name = "ID")]
    pub block: Option<String>,
    /// Start checking the output at this code block. Earlier blocks run too, but their output is
    /// not checked
    #[arg(long, value_name = "ID")]
    pub(crate) from_block: Option<String>,
    /// Continue even if a command prints unexpected output, or a chapter or example cannot run
    #[arg(long)]
    pub(crate) keep_going: bool,
    /// At the end, run each failed chapter or example once more, on its own. Only this second
    /// result counts
    #[arg(long)]
    pub again: bool,
    /// Run the selected chapters or examples N times
    #[arg(long, value_name = "N", default_value_t = 1,
        value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) repeat: u32,
    /// Run everything, even chapters and examples that have passed and are unchanged
    #[arg(long)]
    pub(crate) no_cache: bool,
    /// How many chapters or examples to run at the same time
    #[arg(long, value_name = "N", default_value_t = parallel::JOBS,
        value_parser = clap::value_parser!(u8).range(1..=8))]
    pub jobs: u8,
    /// Write the results as JUnit XML
    #[arg(long, value_name = "FILE")]
    pub(crate) junit: Option<PathBuf>,
    /// Print the results as JSON
    #[arg(long)]
    pub json: bool,
}

/// The options of `book bless`.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Manner {
    /// Accept the new output without asking for confirmation
    #[arg(long)]
    pub yes: bool,
    /// Record all output again, even if it still matches. This also updates the times and IDs
    /// that the pages show
    #[arg(long)]
    pub(crate) fresh: bool,
}

/// The results of one chapter.
pub struct Played {
    /// The chapter.
    pub page: Page,
    /// The output of the chapter's blocks.
    pub outcome: Outcome,
    /// All differences that were found. The output can differ from the chapter's text or from the
    /// recorded output. A block or file can also have changed since the recording.
    pub(crate) drifts: Vec<Drift>,
    /// Whether the chapter was skipped because it passed before and has not changed.
    pub known: bool,
    /// Why the chapter cannot run on this machine: the requirement that the machine does not meet.
    /// `None` if the chapter can run.
    pub(crate) lacking: Option<String>,
}

impl Played {
    fn parts(&self) -> (&Chapter, &Outcome) {
        (&self.page.chapter, &self.outcome)
    }

    /// The results of a chapter that was not run.
    pub(crate) fn idle(page: &Page) -> Played {
        let (page, outcome) = (page.clone(), Outcome::default());
        Played { page, outcome, drifts: Vec::new(), known: false, lacking: None }
    }
}

/// Selects the pages to run according to the options. Unknown names are errors.
pub fn chosen(pages: &[Page], options: &Options) -> anyhow::Result<Vec<Page>> {
    let names: Vec<&str> = pages.iter().map(|page| page.chapter.name.as_str()).collect();
    for name in options.chapter.iter().chain(&options.skip) {
        if !names.contains(&name.as_str()) {
            return Err(unknown("chapter", name, &names));
        }
    }
    let has = |page: &Page, id: &str| {
        page.chapter.blocks.iter().any(|block| block.id.as_deref() == Some(id))
    };
    let named = || [&options.from_block, &options.block].into_iter().flatten();
    if let Some(id) = named().find(|id| !pages.iter().any(|page| has(page, id))) {
        let blocks = pages.iter().flat_map(|page| &page.chapter.blocks);
        let ids: Vec<&str> = blocks.filter_map(|block| block.id.as_deref()).collect();
        return Err(unknown("block", id, &ids));
    }
    let wanted = |page: &&Page| {
        let chapter = options.chapter.is_empty() || options.chapter.contains(&page.chapter.name);
        chapter && !options.skip.contains(&page.chapter.name) && named().all(|id| has(page, id))
    };
    let chosen: Vec<Page> = pages.iter().filter(wanted).cloned().collect();
    let home = |id| Some((id, &pages.iter().find(|page| has(page, id))?.chapter.name));
    match named().next().and_then(|id| home(id)) {
        Some((id, chapter)) if chosen.is_empty() => Err(Exit::error(
            Exit::ABSENT,
            format!("block {id} is in chapter {chapter}, which the other options exclude"),
        )),
        _ => Ok(chosen),
    }
}

fn unknown(what: &str, name: &str, known: &[&str]) -> anyhow::Error {
    let hint = super::problem::nearest(name, known).map_or_else(
        || format!("choose from {}", known.join(", ")),
        |n| format!("did you mean {n}?"),
    );
    Exit::error(Exit::ABSENT, format!("no {what} {name}; {hint}"))
}

/// Runs chapters, and checks their output. The output must match both the chapter's text and the
/// recording of an earlier run. If `full` is set, also reports unused redaction rules as errors.
pub fn verify(
    library: &Library,
    pages: &[Page],
    options: &Options,
    full: bool,
) -> anyhow::Result<ExitCode> {
    let started = Instant::now();
    if let Some(file) = &options.junit {
        // Check now that the JUnit file is writable, because running the chapters takes minutes. Do
        // not truncate the file: the old results should stay until there are new ones.
        let opened = fs::OpenOptions::new().create(true).append(true).open(file);
        opened.with_context(|| format!("cannot write {}", file.display()))?;
    }
    let stamp = Mutex::new(provenance::begin(library));
    let whole = options.block.is_none() && options.from_block.is_none();
    let remembers = options.repeat == 1 && whole;
    let memory = Mutex::new(Memory::new(library, remembers, !options.no_cache)?);
    let needy = pages.iter().any(|page| !page.chapter.header.needs.is_empty());
    let machine = if needy { requirements::ask()? } else { Machine::default() };
    let one = |page: &Page| {
        if held(&memory).knows(library, page) {
            note(
                options,
                &format!("chapter {}  unchanged since it last passed", page.chapter.name),
            );
            return Ok(Played { known: true, ..Played::idle(page) });
        }
        if let Some(why) = lacking(page, &machine) {
            note(options, &format!("chapter {}  not run here: {why}", page.chapter.name));
            return Ok(Played { lacking: Some(why), ..Played::idle(page) });
        }
        let key = held(&memory).key(library, page);
        let tried = play(library, page, options, Some(&stamp));
        let logs = failed(library, &page.chapter.name);
        let mut played = second_try::playable(page, &logs, options, tried)?;
        let record = library.record(&page.chapter.name)?;
        played.drifts.extend(stored(library, &played, &record));
        played.drifts.iter_mut().for_each(|drift| drift.next = library.hint(&drift.next));
        if !options.json {
            // Print all differences in one call, so that output from other threads cannot split
            // them.
            eprint!("{}", played.drifts.iter().map(Drift::report).collect::<String>());
        }
        held(&memory).note(library, &played, key);
        Ok(played)
    };
    let (all, second) = rounds(pages, options, &one)?;
    if let Some(file) = &options.junit {
        fs::write(file, junit::report(&all))?;
    }
    let mut good = summary::print(&all, &second, options.json, started.elapsed());
    let memory = memory.into_inner().unwrap_or_else(PoisonError::into_inner);
    memory.cache.save(library.work());
    let here = all.iter().all(|played| played.lacking.is_none());
    // In CI, a chapter that cannot run is a failure, because CI machines are meant to support every
    // chapter.
    if !here && std::env::var_os("CI").is_some() {
        eprintln!("error: this machine cannot run some chapters, but in CI all chapters must run");
        good = false;
    }
    if full && whole && here {
        let wrong = overall(library, &all, &memory)?;
        wrong.iter().for_each(|wrong| eprintln!("error: {wrong}"));
        good &= wrong.is_empty();
        if good && memory.passed == 0 && options.skip.is_empty() {
            let stamp = stamp.into_inner().unwrap_or_else(PoisonError::into_inner);
            provenance::finish(library, stamp, all.iter().map(Played::parts))?;
        }
    }
    Ok(if good { ExitCode::SUCCESS } else { ExitCode::from(Exit::FAILED) })
}

/// Runs the chapters in `pages` as many times as `--repeat` specifies. Returns their results, and
/// the names of the chapters that passed only on a second try.
fn rounds(
    pages: &[Page],
    options: &Options,
    one: &(dyn Fn(&Page) -> anyhow::Result<Played> + Sync),
) -> anyhow::Result<(Vec<Played>, Vec<String>)> {
    let alone = |page: &Page| {
        note(options, &format!("chapter {}  running again, alone", page.chapter.name));
        one(page)
    };
    let (mut all, mut second) = (Vec::new(), Vec::new());
    for _round in 0..options.repeat {
        let mut round = parallel::each(pages, options.jobs, one)?;
        if options.again {
            second.extend(second_try::once_more(&mut round, &alone)?);
        }
        all.extend(round);
        if !options.keep_going && all.iter().any(|played: &Played| !played.drifts.is_empty()) {
            break;
        }
    }
    Ok((all, second))
}

/// Checks the book as a whole. Each redaction rule that applies to all chapters must have matched
/// some output. The book must also meet its size requirements. For example, it must have enough
/// code blocks that run commands.
fn overall(library: &Library, all: &[Played], memory: &Memory) -> anyhow::Result<Vec<String>> {
    let fired: BTreeSet<&String> =
        all.iter().flat_map(|one| &one.outcome.fired).chain(&memory.fired).collect();
    let mut wrong = Vec::new();
    if library.has_rules() {
        let rules = library.rules()?;
        let idle = rules.general().filter(|name| !fired.contains(&(*name).to_owned()));
        wrong.extend(idle.map(|name| {
            format!("redaction rule `{name}` matched nothing; remove it or limit its scope")
        }));
    }
    let pages = library.pages()?;
    let chapters: Vec<_> = pages.iter().map(|page| &page.chapter).collect();
    let bounds = if library.is_own() { size::OURS } else { size::ANY };
    wrong.extend(size::missed(&chapters, &bounds));
    Ok(wrong)
}

/// Finds the chapter's first requirement that this machine does not meet. Returns that
/// requirement's name and the reason.
fn lacking(page: &Page, machine: &Machine) -> Option<String> {
    let needs = &page.chapter.header.needs;
    let why = |need: &Need| machine.lacks(*need).map(|why| format!("{}: {why}", need.name()));
    needs.iter().find_map(why)
}

fn held<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Chapters that passed before and do not have to run again.
struct Memory {
    cache: Cache,
    /// The inputs that all chapters depend on. `None` if results are not stored.
    around: Option<Around>,
    /// Whether to skip the chapters that the cache lists as passed.
    trusted: bool,
    /// The names of the redaction rules that matched during earlier runs of the chapters that are
    /// now skipped. The names come from the cache. These rules must not be reported as unused.
    fired: Vec<String>,
    /// Number of chapters that were skipped because they had passed before.
    passed: usize,
}

impl Memory {
    fn new(library: &Library, remembers: bool, trusted: bool) -> anyhow::Result<Memory> {
        let around = || -> anyhow::Result<Around> {
            let toolkit = chapter::sum(&fs::read(paths::program()?)?);
            Ok(Around { rules: library.rules_text()?, image: lab::image_key()?, toolkit })
        };
        Ok(Memory {
            cache: Cache::load(library.work()),
            around: if remembers { Some(around()?) } else { None },
            trusted,
            fired: Vec::new(),
            passed: 0,
        })
    }

    fn key(&self, library: &Library, page: &Page) -> Option<String> {
        let around = self.around.as_ref()?;
        let files = library.files(&page.chapter);
        let inputs = input_files::digests(&page.chapter, library.root());
        Some(cache::key(&page.chapter, &files, &inputs, around))
    }

    /// Whether a chapter can be skipped. The chapter must have passed before, and must not have
    /// changed since. It must also match the recording of its earlier run.
    fn knows(&mut self, library: &Library, page: &Page) -> bool {
        let chapter = &page.chapter;
        let key = if self.trusted { self.key(library, page) } else { None };
        let Some(key) = key else { return false };
        let Some(known) = self.cache.of(&chapter.name, &key).cloned() else { return false };
        let recorded = library.record(&chapter.name).is_ok_and(|record| {
            compare::records(chapter, &record, &library.files(chapter)).is_empty()
        });
        if recorded {
            self.fired.extend(known.fired);
            self.passed += 1;
        }
        recorded
    }

    /// Adds a chapter to the cache if it passed and its inputs stayed the same during the run.
    /// Otherwise, removes the chapter from the cache. `before` is the chapter's cache key at the
    /// start of the run.
    fn note(&mut self, library: &Library, played: &Played, before: Option<String>) {
        let name = &played.page.chapter.name;
        let same = self.key(library, &played.page).filter(|key| before.as_ref() == Some(key));
        match same.filter(|_| played.drifts.is_empty()) {
            Some(key) => {
                let fired = played.outcome.fired.iter().cloned().collect();
                self.cache.keep(name, key, fired);
            }
            None => self.cache.forget(name),
        }
    }
}

/// Compares a recorded picture or table with a new one.
type Same = fn(&[String], &[String]) -> bool;
/// Compares pictures and tables that `quorate` itself generates, such as the picture of a graph.
/// The new lines must equal the recorded lines exactly.
const MADE: Same = |now, then| now == then;

/// Compares a chapter with the recording of an earlier run. Also compares the pictures and tables
/// from this run with the recorded ones. Returns the differences. Skips blocks that have already
/// failed (see `played.drifts`).
fn stored(library: &Library, played: &Played, record: &ChapterRecord) -> Vec<Drift> {
    let chapter = &played.page.chapter;
    let mut drifts = compare::records(chapter, record, &library.files(chapter));
    for (index, seen) in &played.outcome.seen {
        let block = &chapter.blocks[*index];
        let recorded = record.blocks.iter().find(|one| Some(&one.id) == block.id.as_ref());
        let (same, what): (Same, _) = match &block.action {
            Action::Topology { .. } => {
                (topology::fits, "shows a cluster that differs from its record")
            }
            Action::Timeline { .. } => {
                (timeline::same, "shows a timeline that differs from its record")
            }
            Action::Made { .. } => (MADE, "differs from its record"),
            Action::Console(_) | Action::File(_) | Action::NotRun(_) | Action::Provenance => {
                continue;
            }
        };
        let Some(recorded) = recorded else { continue };
        let (Some(now), Some(then)) = (seen.steps.first(), recorded.steps.first()) else {
            continue;
        };
        if !same(&then.lines, &now.lines) {
            drifts.push(Drift {
                at: block.at.clone(),
                label: format!("block {}", block.label()),
                what: what.into(),
                diff: compare::unified(&then.lines, &now.lines),
                next: format!("accept with: cargo xtask book bless --block {}", block.label()),
            });
        }
    }
    drifts.retain(|drift| played.drifts.iter().all(|known| known.label != drift.label));
    drifts
}

/// Runs a chapter on a new cluster, and then removes the cluster. Keeps the logs if a block's
/// output was not as expected.
fn play(
    library: &Library,
    page: &Page,
    options: &Options,
    stamp: Option<&Mutex<provenance::Stamp>>,
) -> anyhow::Result<Played> {
    let chapter = &page.chapter;
    let played = |outcome: Outcome| {
        let drifts = outcome.drifts.clone();
        Played { outcome, drifts, ..Played::idle(page) }
    };
    if chapter.header.making == Making::Nothing {
        return Ok(Played::idle(page));
    }
    let started = Instant::now();
    note(options, &format!("chapter {}", chapter.name));
    let stage = Real::up(chapter, library.root(), failed(library, &chapter.name))?;
    if let Some(stamp) = stamp {
        held(stamp).versions(&stage);
    }
    let rules = library.rules()?;
    // If several chapters run at once, each line starts with the chapter's name.
    let whose = if options.jobs > 1 { format!("{}: ", chapter.name) } else { String::new() };
    let progress = |block: &Block| {
        note(options, &format!("  {whose}{:<28} {}", block.label(), block.place_name()));
    };
    let at = |id: &Option<String>| {
        id.as_ref().and_then(|_| chapter.blocks.iter().position(|block| block.id == *id))
    };
    let run = Run {
        rules: &rules,
        read: &|path| library.read(path),
        keep_going: options.keep_going,
        blocks: at(&options.from_block).unwrap_or(0)
            ..at(&options.block).map_or(chapter.blocks.len(), |last| last + 1),
        progress: &progress,
    };
    // A panic must not leave a cluster behind. Catch it, remove the cluster, and then continue the
    // panic.
    let result = catch_unwind(AssertUnwindSafe(|| runner::chapter(chapter, &stage, &run)));
    lab::wait_if_ending();
    if result.as_ref().map_or(true, |outcome| !outcome.drifts.is_empty()) {
        keep_logs(library, &chapter.name, &stage, options);
    }
    let down = stage.down();
    let outcome = result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    down?;
    note(options, &format!("  {whose}done in {:.1} s", started.elapsed().as_secs_f64()));
    Ok(played(outcome))
}

fn note(options: &Options, text: &str) {
    if !options.json {
        eprintln!("{text}");
    }
}

/// The folder where the nodes' logs are saved if the chapter `name` fails.
pub fn failed(library: &Library, name: &str) -> PathBuf {
    library.work().join("failed").join(name)
}

/// Saves the logs of a failed chapter's nodes.
fn keep_logs(library: &Library, name: &str, stage: &Real, options: &Options) {
    let folder = failed(library, name);
    let mut kept = 0;
    for node in stage.nodes() {
        let lines = stage.logs(&node).unwrap_or_default();
        let text: String = lines.iter().flat_map(|line| [line.as_str(), "\n"]).collect();
        let written = fs::create_dir_all(&folder)
            .and_then(|()| fs::write(folder.join(format!("{node}.log")), text));
        kept += usize::from(written.is_ok());
    }
    note(options, &format!("  logs of {kept} nodes are in {}", folder.display()));
}

/// Runs chapters, shows the differences, and writes the new output into each chapter's text and
/// record file.
pub fn bless(library: &Library, options: &Options, manner: Manner) -> anyhow::Result<ExitCode> {
    let pages = &chosen(&library.pages()?, options)?;
    let reload = &|| library.pages();
    if !manner.yes && provenance::changed(library, "examples") == Some(true) {
        let text = "examples/ has uncommitted changes; commit them, or pass --yes";
        return Err(Exit::error(Exit::FAILED, text));
    }
    // Without `--yes`, the command asks the author to confirm each chapter's changes. In that case,
    // run one chapter at a time.
    let jobs = if manner.yes { options.jobs } else { 1 };
    let options = Options { keep_going: true, jobs, ..options.clone() };
    let writing = Mutex::new(());
    let one = |page: &Page| {
        let files = library.files(&page.chapter);
        let mut played = play(library, page, &options, None)?;
        if let Some(id) = &options.block {
            let blocks = &page.chapter.blocks;
            played.outcome.seen.retain(|at, _| blocks[*at].id.as_ref() == Some(id));
        }
        let _alone = held(&writing);
        accept(library, &mut played, &files, reload, manner)
    };
    let good = parallel::each(pages, jobs, &one)?.into_iter().all(|good| good);
    Ok(if good { ExitCode::SUCCESS } else { ExitCode::from(Exit::FAILED) })
}

/// Makes the output of a run the new expected output. Writes that output into the chapter's text
/// and into the chapter's record file. Returns whether all of the output was written.
///
/// `files` holds the files that the chapter displays or copies to a node. The caller must read them
/// before the run, so that this function can detect whether a file was edited during the run.
pub fn accept(
    library: &Library,
    played: &mut Played,
    files: &Files,
    reload: &dyn Fn() -> anyhow::Result<Vec<Page>>,
    manner: Manner,
) -> anyhow::Result<bool> {
    let chapter = &played.page.chapter;
    let same = reload()?.iter().any(|page| page.chapter.source == chapter.source);
    if !same || library.files(chapter) != *files {
        eprintln!("error: chapter {} was edited while it ran; run bless again", chapter.name);
        return Ok(false);
    }
    let edits = bless::edits(chapter, &played.outcome.seen);
    let mut texts: BTreeMap<String, String> = BTreeMap::new();
    for edit in &edits {
        let path = edit.at.file.to_string();
        let own: Vec<&bless::Edit> =
            edits.iter().filter(|other| other.at.file == edit.at.file).collect();
        let old = library.read(&path)?;
        texts.insert(path, bless::apply(&old, &own));
    }
    for (path, new) in &texts {
        let lines = |text: &str| text.lines().map(str::to_owned).collect::<Vec<_>>();
        println!("{path}");
        for line in compare::unified(&lines(&library.read(path)?), &lines(new)) {
            println!("{line}");
        }
    }
    if !texts.is_empty() && !manner.yes && !confirmed()? {
        println!("nothing written");
        return Ok(false);
    }
    for (path, new) in &texts {
        library.write(path, new)?;
    }
    // Writing the new output has changed the chapter's line numbers and digests. So reload the
    // chapter before comparing and recording it.
    let pages = reload()?;
    let Some(page) = pages.iter().find(|page| page.chapter.name == chapter.name) else {
        return Ok(false);
    };
    let mut good = true;
    played.outcome.seen.retain(|index, seen| {
        let drift = compare::run(&page.chapter, &page.chapter.blocks[*index], seen);
        if let Some(drift) = &drift {
            eprint!("cannot be accepted: {}", library.report(drift));
            good = false;
        }
        drift.is_none()
    });
    let mut old = library.record(&page.chapter.name).unwrap_or_default();
    if manner.fresh {
        let chapter = &page.chapter;
        let rerun = |id: &str| {
            played.outcome.seen.keys().any(|at| chapter.blocks[*at].id.as_deref() == Some(id))
        };
        old.blocks.retain(|block| !rerun(&block.id));
    }
    let new = bless::record(&page.chapter, &played.outcome.seen, &old, files);
    if !new.fences.is_empty() || !old.chapter.is_empty() {
        let path = library.record_path(&page.chapter.name);
        library.write(&path, &records::print(&new))?;
        println!("recorded {path}");
    }
    Ok(good)
}

fn confirmed() -> anyhow::Result<bool> {
    if !std::io::stdin().is_terminal() {
        return Err(Exit::error(
            Exit::FAILED,
            "cannot ask for confirmation without a terminal; pass --yes to accept",
        ));
    }
    print!("accept? [y/N] ");
    std::io::stdout().flush()?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    Ok(matches!(answer.trim(), "y" | "yes"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chapter::tests::chapter;

    fn page(name: &str) -> Page {
        let text = format!("```console {{node=h1 id={name}-block}}\n$ one\n1\n```\n");
        let chapter = Chapter { name: name.to_owned(), ..chapter(&text).unwrap() };
        Page { path: format!("{name}.md"), chapter }
    }

    #[test]
    fn skipped_chapter_must_exist_and_is_not_chosen() {
        let without = |name: &str| {
            let options = Options { skip: vec![name.to_owned()], ..Options::default() };
            let pages = chosen(&[page("a"), page("b")], &options).ok()?;
            Some(pages.into_iter().map(|page| page.path).collect::<Vec<_>>())
        };
        assert_eq!(without("a"), Some(vec!["b.md".to_owned()]));
        assert_eq!(without("c"), None);
    }

    #[test]
    fn block_of_another_chapter_is_an_error() {
        let choose = |chapter: &[&str], from_block: Option<&str>| {
            let options = Options {
                chapter: chapter.iter().map(|&name| name.to_owned()).collect(),
                from_block: from_block.map(Into::into),
                block: Some("b-block".into()),
                ..Options::default()
            };
            let chosen = chosen(&[page("a"), page("b")], &options);
            chosen.map(|pages| pages.len()).map_err(|error| error.to_string())
        };
        assert_eq!(choose(&["b"], None), Ok(1));
        let expected = "block b-block is in chapter b, which the other options exclude";
        assert_eq!(choose(&["a"], None), Err(expected.into()));
        assert!(choose(&[], Some("a-block")).is_err());
    }
}
