//! Implements `book verify` and `book bless`. Both commands run each chapter on its own cluster,
//! and report the results.

mod accept;
mod junit;
mod second_try;
mod summary;

pub use self::junit::junit_of;

use std::collections::BTreeSet;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use lab::paths::Exit;
use lab::ui::Ui;

pub(crate) use self::accept::accept;
pub use self::accept::{Manner, bless};
use super::chapter::block::{Action, Block, Chapter};
use super::chapter::header::{Language, Making, Need};
use super::checks::size;
use super::library::{Library, Page};
use super::output::{recording, timeline, topology};
use super::problem::{self, Problem};
use super::records::cache::{Around, Cache};
use super::records::compare::Drift;
use super::records::{ChapterRecord, bless, cache, compare};
use super::runner::requirements::Machine;
use super::runner::stage::{Real, Stage as _};
use super::runner::{Outcome, Run, Stop, input_files, parallel, requirements};
use super::{chapter, checked, provenance, runner};

/// Which chapters to run, and how to report the results.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Options {
    /// Run only this chapter or example; may be given several times
    #[arg(long, value_name = "NAME")]
    pub chapter: Vec<String>,
    /// Do not run this chapter or example; may be given several times
    #[arg(long, value_name = "NAME")]
    pub skip: Vec<String>,
    /// Run a chapter or example up to and including this code block. `list` shows the IDs of
    /// the blocks
    #[arg(long, value_name = "ID")]
    pub block: Option<String>,
    /// Start checking the output at this code block. Earlier blocks run too, but their output is
    /// not checked
    #[arg(long, value_name = "ID")]
    pub from_block: Option<String>,
    /// Continue even if a command prints unexpected output, or a chapter or example cannot run
    #[arg(long)]
    pub keep_going: bool,
    /// At the end, run each failed chapter or example once more, on its own. Only this second
    /// result counts
    #[arg(long)]
    pub again: bool,
    /// Run the selected chapters or examples N times
    #[arg(long, value_name = "N", default_value_t = 1,
        value_parser = clap::value_parser!(u32).range(1..))]
    pub repeat: u32,
    /// Run everything, even chapters and examples that have passed and are unchanged
    #[arg(long)]
    pub no_cache: bool,
    /// First install today's versions of Debian's packages on the nodes. Without this flag, the
    /// versions of the first run stay
    #[arg(long)]
    pub update: bool,
    /// How many chapters or examples to run at the same time
    #[arg(long, value_name = "N", default_value_t = parallel::JOBS,
        value_parser = clap::value_parser!(u8).range(1..=8))]
    pub jobs: u8,
    /// Write the results as JUnit XML
    #[arg(long, value_name = "FILE")]
    pub junit: Option<PathBuf>,
    /// Print the results as JSON
    #[arg(long)]
    pub json: bool,
}

/// The arguments of `check` and `accept`.
#[derive(Clone, Debug, clap::Args)]
pub struct Selection {
    /// Run these Markdown files and directories in place, instead of a book
    #[arg(value_name = "PATH", conflicts_with_all = ["chapter", "skip", "block", "from_block"])]
    pub paths: Vec<PathBuf>,
    /// The flags.
    #[command(flatten)]
    pub options: Options,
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
    /// The software on the nodes, with its versions, if a check has started them.
    pub(crate) software: Option<String>,
}

impl Played {
    fn parts(&self) -> (&Chapter, &Outcome) {
        (&self.page.chapter, &self.outcome)
    }

    /// The results of a chapter that was not run.
    pub(crate) fn idle(page: &Page) -> Played {
        let (page, outcome) = (page.clone(), Outcome::default());
        Played { page, outcome, drifts: Vec::new(), known: false, lacking: None, software: None }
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
        library.limit().check_result(file)?;
        // Check now that the JUnit file is writable, because running the chapters takes minutes. Do
        // not truncate the file: the old results should stay until there are new ones.
        let opened = fs::OpenOptions::new().create(true).append(true).open(file);
        opened.with_context(|| format!("cannot write {}", file.display()))?;
    }
    let full = full && library.is_book();
    if full {
        library.check_listed(&library.pages()?)?;
        if library.language() == Language::Two {
            check_any_header(library)?;
        }
    }
    prepare(library, pages, options)?;
    let stamp = library.is_book().then(|| provenance::begin(library));
    let stamp = Mutex::new(stamp.unwrap_or_default());
    let whole = library.is_book() && options.block.is_none() && options.from_block.is_none();
    let remembers = options.repeat == 1 && whole;
    let memory = Mutex::new(Memory::new(library, remembers, !options.no_cache)?);
    let needy = pages.iter().any(|page| !needs(page).is_empty());
    let machine = if needy { requirements::ask()? } else { Machine::default() };
    let one = |page: &Page| {
        let logs = failed(library, &page.chapter.name);
        let image = match page.chapter.header.making {
            Making::Nothing => Ok(String::new()),
            _ => {
                requirements::image(library, &page.chapter, Ui::new(options.json, options.jobs > 1))
            }
        };
        let image = match image {
            Ok(image) => image,
            Err(failure) => {
                let played = second_try::playable(page, &logs, options, Err(failure))?;
                report(library, &played, options);
                return Ok(played);
            }
        };
        if held(&memory).knows(library, page, &image) {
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
        let key = held(&memory).key(library, page, &image);
        let inputs = (whole || !library.is_book()).then(|| checked::inputs(library, &page.chapter));
        let tried = play(library, page, options, Purpose::Check(&stamp));
        let mut played = second_try::playable(page, &logs, options, tried)?;
        if page.chapter.header.dialect.is_recorded {
            played.drifts.extend(stored(library, &played, &library.record(&page.chapter.name)?));
        }
        played.drifts.iter_mut().for_each(|drift| drift.next = library.hint(&drift.next));
        report(library, &played, options);
        held(&memory).note(library, &played, key, &image);
        if let Some(inputs) = inputs {
            let software = played.software.as_deref().filter(|_| played.drifts.is_empty());
            checked::note(library, &page.chapter, inputs, software);
        }
        Ok(played)
    };
    let (all, second) = rounds(pages, options, &one)?;
    if let Some(file) = &options.junit {
        fs::write(file, junit::report(&all))?;
    }
    let mut good = summary::print(&all, &second, options.json, started.elapsed());
    let memory = memory.into_inner().unwrap_or_else(PoisonError::into_inner);
    if library.is_book() {
        memory.cache.save(library.work());
    }
    let here = all.iter().all(|played| played.lacking.is_none());
    // In CI, a chapter that cannot run is a failure, because CI machines are meant to support every
    // chapter.
    if !here && std::env::var_os("CI").is_some() {
        eprintln!("error: this machine cannot run some chapters, but in CI all chapters must run");
        good = false;
    }
    if full && whole && here {
        let fired = all.iter().flat_map(|one| &one.outcome.fired).chain(&memory.fired).collect();
        let have_all_run = good && options.skip.is_empty();
        let wrong = overall(library, have_all_run.then_some(&fired))?;
        wrong.iter().for_each(|wrong| eprintln!("error: {wrong}"));
        good &= wrong.is_empty();
        // The stamp of quorate's own book names the programs of its nodes, so these must have run.
        let is_complete = memory.passed == 0 || !library.is_own();
        if good && is_complete && options.skip.is_empty() {
            let stamp = stamp.into_inner().unwrap_or_else(PoisonError::into_inner);
            provenance::finish(library, stamp, all.iter().map(Played::parts))?;
        }
    }
    Ok(if good { ExitCode::SUCCESS } else { ExitCode::from(Exit::FAILED) })
}

/// Rejects what would fail later, before any node starts. Then updates the packages if asked to.
fn prepare(library: &Library, pages: &[Page], options: &Options) -> anyhow::Result<()> {
    pages.iter().try_for_each(|page| requirements::check_allowed(library, &page.chapter))?;
    for doubt in pages.iter().flat_map(|page| chapter::doubts::of(&page.chapter)) {
        eprintln!("warning: {doubt}");
    }
    let runs = |page: &Page| page.chapter.blocks.iter().any(|block| block.action.has_output());
    if !library.is_book() && !pages.iter().any(runs) {
        let text =
            "nothing would run; a page needs `<!-- quorate: nodes = 1 -->` and a shell block";
        let at = pages.first().map(|page| format!("{}:1: ", problem::printable(&page.path)));
        return Err(Exit::error(Exit::FAILED, at.unwrap_or_default() + text));
    }
    if library.has_marks() {
        check_any_header(library)?;
    }
    if library.is_book() && library.language() == Language::Two {
        check_scopes(library)?;
    }
    let has_packages = |page: &Page| {
        page.chapter.header.machines.as_ref().is_some_and(|machines| machines.image.is_none())
    };
    if options.update && pages.iter().any(has_packages) {
        lab::update_machines(Ui::new(options.json, false))?;
    }
    Ok(())
}

/// Says how to start, if no page of a book has a header yet.
fn check_any_header(library: &Library) -> anyhow::Result<()> {
    if library.pages()?.iter().any(|page| page.chapter.header.making != Making::Nothing) {
        return Ok(());
    }

    let sources = library.sources();
    let here = std::env::current_dir().unwrap_or_default();
    let short = sources.strip_prefix(here).ok().filter(|it| !it.as_os_str().is_empty());
    let draft =
        format!("{} draft {}", lab::surroundings::Hint::Book, short.unwrap_or(&sources).display());
    let text = format!("no page has a header, so nothing would run; start with `{draft}`");
    Err(Exit::error(Exit::FAILED, problem::printable(&text)))
}

/// Reports the rules whose `scope` names no chapter or block.
fn check_scopes(library: &Library) -> anyhow::Result<()> {
    let rules = library.rules(Language::Two)?;
    let pages = library.pages_and_examples()?;
    let ids = pages.iter().flat_map(|page| &page.chapter.blocks).filter_map(|it| it.id.as_deref());
    let known: Vec<&str> = pages.iter().map(|page| page.chapter.name.as_str()).chain(ids).collect();
    let text = library.rules_text()?.unwrap_or_default();
    let unknown = |(_, scope): (&str, &str)| {
        let line = text.lines().position(|line| line.contains("scope") && line.contains(scope));
        let file = library.inside("redactions.toml").into();
        Problem::unknown(problem::At { file, line: line.unwrap_or(0) + 1 }, "scope", scope, &known)
    };
    let wrong = rules.scoped().filter(|(_, scope)| !known.contains(scope));
    problem::refuse(&wrong.map(unknown).collect::<Vec<_>>())
}

/// Prints all differences in one call, so that the output of other threads cannot split them.
fn report(library: &Library, played: &Played, options: &Options) {
    played.drifts.iter().for_each(|drift| library.annotate(&drift.at, &drift.report()));
    let text: String = played.drifts.iter().map(Drift::report).collect();
    if !options.json && !text.is_empty() {
        eprintln!("{}", text.trim_end_matches('\n'));
    }
}

/// The features that `doctor` must confirm. On nodes without an agent, an event reports by itself
/// if the machine cannot do it.
fn needs(page: &Page) -> &[Need] {
    let header = &page.chapter.header;
    if header.needs_toolkit() { &header.needs } else { &[] }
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

/// Checks the book as a whole. If all blocks ran, `fired` names the redaction rules that matched.
/// Each rule that applies to all chapters must be among them. The book must also meet its size
/// requirements. For example, it must have enough code blocks that run commands.
fn overall(library: &Library, fired: Option<&BTreeSet<&String>>) -> anyhow::Result<Vec<String>> {
    let mut wrong = Vec::new();
    if let Some(fired) = fired {
        let rules = library.rules(library.language())?;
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
    let why = |need: &Need| machine.lacks(*need).map(|why| format!("{}: {why}", need.name()));
    needs(page).iter().find_map(why)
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
            let toolkit = lab::surroundings::get().toolkit.as_ref().map(fs::read).transpose()?;
            let toolkit = chapter::sum(&toolkit.unwrap_or_default());
            let rules = library.rules_text()?.unwrap_or_default();
            Ok(Around { rules, image: String::new(), toolkit })
        };
        Ok(Memory {
            cache: Cache::load(library.work()),
            around: if remembers { Some(around()?) } else { None },
            trusted,
            fired: Vec::new(),
            passed: 0,
        })
    }

    /// The cache key of a chapter on this image. A chapter that reaches the internet has none.
    fn key(&self, library: &Library, page: &Page, image: &str) -> Option<String> {
        if page.chapter.header.machines.as_ref().is_some_and(|machines| machines.internet) {
            return None;
        }
        let around = &Around { image: image.to_owned(), ..self.around.clone()? };
        let files = library.files(&page.chapter);
        let mut inputs = input_files::digests(&page.chapter, library.root());
        inputs.extend(library.programs(&page.chapter));
        Some(cache::key(&page.chapter, &files, &inputs, around))
    }

    /// Whether a chapter can be skipped. The chapter must have passed before, and must not have
    /// changed since. It must also match the recording of its earlier run.
    fn knows(&mut self, library: &Library, page: &Page, image: &str) -> bool {
        let chapter = &page.chapter;
        let key = if self.trusted { self.key(library, page, image) } else { None };
        let Some(key) = key else { return false };
        let Some(known) = self.cache.of(&chapter.name, &key).cloned() else { return false };
        let recorded = library
            .record(&chapter.name)
            .is_ok_and(|record| library.stale(chapter, &record).is_empty())
            && checked::has_passed(library, chapter);
        if recorded {
            self.fired.extend(known.fired);
            self.passed += 1;
        }
        recorded
    }

    /// Adds a chapter to the cache if it passed and its inputs stayed the same during the run.
    /// Otherwise, removes the chapter from the cache. `before` is the chapter's cache key at the
    /// start of the run.
    fn note(&mut self, library: &Library, played: &Played, before: Option<String>, image: &str) {
        let name = &played.page.chapter.name;
        let same =
            self.key(library, &played.page, image).filter(|key| before.as_ref() == Some(key));
        match same.filter(|_| played.drifts.is_empty() && played.outcome.warnings.is_empty()) {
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
    let mut drifts = library.stale(chapter, record);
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
            Action::Recording(_) => (recording::same, "ends with another state than its record"),
            Action::Made { .. } | Action::Picture(_) => (MADE, "differs from its record"),
            _ => continue,
        };
        let Some(recorded) = recorded else { continue };
        let (Some(now), Some(then)) = (seen.steps.first(), recorded.steps.first()) else {
            continue;
        };
        let shown = |lines: &[String]| match block.action {
            Action::Recording(_) => recording::summary(lines),
            _ => lines.to_vec(),
        };
        if !same(&then.lines, &now.lines) {
            drifts.push(Drift {
                at: block.at.clone(),
                label: format!("block {}", block.label()),
                what: what.into(),
                diff: compare::unified(&shown(&then.lines), &shown(&now.lines)),
                next: format!(
                    "accept with: {} --block {}",
                    lab::surroundings::Hint::Accept,
                    block.label()
                ),
            });
        }
    }
    drifts.retain(|drift| played.drifts.iter().all(|known| known.label != drift.label));
    drifts
}

/// Why a chapter runs.
#[derive(Clone, Copy)]
enum Purpose<'a> {
    /// Its output is compared. The stamp gets the versions of quorate's programs.
    Check(&'a Mutex<provenance::Stamp>),
    /// Its output is recorded.
    Accept,
    /// Its output is compared with that of a run just before, to find the values that differ.
    AcceptAgain,
}

const JOURNAL: &str = "journalctl --sync; journalctl --no-pager --lines 10000";

/// Uses up process IDs, so that those of the second run have other digits than those of the first.
const SKIP_PROCESSES: &str = "n=0; while [ $n -lt 137 ]; do (:); n=$((n + 1)); done";

/// Runs a chapter on a new cluster, and then removes the cluster. Keeps the logs if a block's
/// output was not as expected.
fn play(
    library: &Library,
    page: &Page,
    options: &Options,
    purpose: Purpose<'_>,
) -> anyhow::Result<Played> {
    let chapter = &page.chapter;
    if chapter.header.making == Making::Nothing {
        return Ok(Played::idle(page));
    }
    let started = Instant::now();
    let what = if chapter.header.dialect.is_recorded { "chapter" } else { "page" };
    note(options, &format!("{what} {}", chapter.name));
    let rules = library.rules(chapter.header.language)?;
    let stage = Real::up(library, chapter)?;
    let mut software = None;
    match purpose {
        Purpose::Check(stamp) => {
            if chapter.header.needs_toolkit() {
                held(stamp).versions(&stage);
            }
            software = Some(checked::software(&chapter.header, Some(&stage)));
        }
        Purpose::AcceptAgain if chapter.header.making == Making::Fresh => {
            for node in stage.nodes() {
                stage.exec(&node, SKIP_PROCESSES, lab::STEP_LIMIT)?;
            }
        }
        Purpose::Accept | Purpose::AcceptAgain => {}
    }
    let is_check = matches!(purpose, Purpose::Check(_));
    let stop = if !is_check && chapter.header.dialect.stops_at_failure {
        Stop::AtFailure
    } else if options.keep_going || !is_check {
        Stop::Never
    } else {
        Stop::AtDifference
    };
    let new = if is_check {
        BTreeSet::new()
    } else {
        bless::new_blocks(chapter, &library.record(&chapter.name).unwrap_or_default())
    };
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
        read: &|path| library.read_input(chapter, path),
        stop,
        new,
        blocks: at(&options.from_block).unwrap_or(0)
            ..at(&options.block).map_or(chapter.blocks.len(), |last| last + 1),
        is_strict: is_check && library.is_strict(chapter),
        progress: &progress,
    };
    // A panic must not leave a cluster behind. Catch it, remove the cluster, and then continue the
    // panic.
    let result = catch_unwind(AssertUnwindSafe(|| runner::chapter(chapter, &stage, &run)));
    lab::wait_if_ending();
    if result.as_ref().map_or(true, |outcome| !outcome.drifts.is_empty()) {
        keep_logs(library, chapter, &stage, result.as_ref().ok(), options);
    }
    let down = stage.down();
    let outcome = result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    down?;
    if !matches!(purpose, Purpose::AcceptAgain) {
        library.warn(&outcome.warnings);
    }
    note(options, &format!("  {whose}done in {:.1} s", started.elapsed().as_secs_f64()));
    let drifts = outcome.drifts.clone();
    Ok(Played { outcome, drifts, software, ..Played::idle(page) })
}

fn note(options: &Options, text: &str) {
    if !options.json {
        eprintln!("{}", problem::printable(text));
    }
}

/// The folder where the nodes' logs are saved if the chapter `name` fails.
pub fn failed(library: &Library, name: &str) -> PathBuf {
    let mut folder = name.replace('/', "-");
    if !library.is_book() {
        // The pages of all projects share one cache, and many are called README.md.
        let sum = chapter::digest(&[library.root().join(name).display().to_string()]);
        folder = format!("{folder}-{}", &sum[..8]);
    }
    library.work().join("failed").join(folder)
}

/// Saves the logs of a failed chapter's nodes, and the output of its servers.
fn keep_logs(
    library: &Library,
    chapter: &Chapter,
    stage: &Real,
    outcome: Option<&Outcome>,
    options: &Options,
) {
    let mut logs = outcome.map(|outcome| outcome.logs.clone()).unwrap_or_default();
    for node in stage.nodes() {
        let log = logs.entry(node.clone()).or_default();
        if chapter.header.needs_toolkit() {
            log.extend(stage.logs(&node).unwrap_or_default());
        }
        if chapter.header.has_systemd() {
            let journal = stage.exec(&node, JOURNAL, Duration::from_secs(30));
            log.extend(journal.map(|output| output.lines).unwrap_or_default());
        }
    }
    let folder = failed(library, &chapter.name);
    // The logs of an earlier failure would mislead. There may be none.
    drop(fs::remove_dir_all(&folder));
    let mut kept = Vec::new();
    for (name, lines) in logs.iter().filter(|(_, lines)| !lines.is_empty()) {
        let file = format!("{}.log", name.replace('/', "-"));
        let text = problem::printable(&lines.join("\n")) + "\n";
        let written =
            fs::create_dir_all(&folder).and_then(|()| fs::write(folder.join(&file), text));
        kept.extend(written.is_ok().then_some(file));
    }
    if !kept.is_empty() {
        note(options, &format!("  the logs {} are in {}", kept.join(", "), folder.display()));
    }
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

    /// The required tests run the book in two tiers, so neither of them checks it as a whole.
    #[test]
    fn own_book_passes_as_a_whole_with_its_recorded_output() {
        let library = Library::own().unwrap();
        let mut blocks = Vec::new();
        for page in library.pages().unwrap() {
            blocks.extend(library.record(&page.chapter.name).unwrap().blocks);
        }
        let fired = blocks.iter().flat_map(|block| &block.rules).collect();
        assert_eq!(overall(&library, Some(&fired)).unwrap(), Vec::<String>::new());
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

    #[test]
    fn pages_with_one_name_have_their_own_logs() {
        let library = Library::of_pages(&["src".into()], None).unwrap();
        assert_ne!(failed(&library, "a/b.md"), failed(&library, "a-b.md"));
    }
}
