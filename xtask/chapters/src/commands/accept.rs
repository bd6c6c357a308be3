//! Implements `accept`: runs chapters, and writes their output into their text and their records.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use super::parallel;
use super::report::{self, note};
use super::select::{self, Options};
use super::trial::{self, Trial};
use crate::document::{Action, Chapter, Making, edit, printable, problem};
use crate::judge::accept::{self, hidden, renew};
use crate::judge::{Policy, Stop, compare, diff};
use crate::project::{Page, Project, documents, examples, git, inputs, records};
use crate::record::{self, ChapterResult, Files};
use crate::render::plain;
use lab::paths::Exit;

/// The second run of a chapter starts this much later, so that no time in seconds is the same.
const SECOND_RUN_DELAY: Duration = Duration::from_secs(1);
/// Uses up process IDs, so that those of the second run have other digits than those of the first.
const SKIP_PROCESSES: &str = "n=0; while [ $n -lt 137 ]; do (:); n=$((n + 1)); done";

/// So many runs in a row must confirm hidden output, because no author has chosen its lines.
const HIDDEN_CONFIRMATIONS: usize = 2;
/// A block that has passed so many further runs is written, even if others still fail.
const FURTHER_RUNS_MAX: usize = 10;

/// The options of `accept`.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Manner {
    /// Accept the new output without asking for confirmation
    #[arg(long)]
    pub yes: bool,
    /// Record all output again, even if it still matches. This also updates the times and IDs
    /// that the pages show
    #[arg(long)]
    pub fresh: bool,
    /// Also record the output of blocks that show none, in comments that readers do not see
    #[arg(long)]
    pub hidden: bool,
}

impl Manner {
    /// Whether the author has confirmed all changes, or can be asked.
    fn can_change_text(self) -> bool {
        self.yes || std::io::stdin().is_terminal()
    }
}

/// Runs chapters, shows the differences, and writes the new output into each chapter's text and
/// record file.
pub fn run(project: &Project, options: &Options, manner: Manner) -> anyhow::Result<ExitCode> {
    let mut pages = select::to_run(project, options)?;
    for Page { chapter, .. } in &mut pages {
        chapter.is_recorded |= project.is_book() && chapter.header.making != Making::Nothing;
        if manner.hidden {
            hidden::collect(chapter);
        }
    }
    for folder in examples::FOLDERS {
        if !manner.yes && project.is_own() && git::changed(project, folder) == Some(true) {
            let text = format!("{folder}/ has uncommitted changes; commit them, or pass --yes");
            return Err(Exit::error(Exit::FAILED, text));
        }
    }
    trial::prepare(project, &pages, options)?;
    if !manner.can_change_text() {
        note(options, "note: there is no terminal to ask on, so no text changes without --yes");
    }
    // Without `--yes`, the command asks the author to confirm each chapter's changes. In that case,
    // run one chapter at a time.
    let options = &Options { jobs: if manner.yes { options.jobs } else { 1 }, ..options.clone() };
    let writing = Mutex::new(());
    let one = |page: &Page| accept_page(project, page, options, manner, &writing);
    let good = parallel::each(&pages, options.jobs, &one)?.into_iter().all(|good| good);
    Ok(if good { ExitCode::SUCCESS } else { ExitCode::from(Exit::FAILED) })
}

/// Returns whether all of the page was accepted. Only the holder of `writing` changes files.
fn accept_page(
    project: &Project,
    page: &Page,
    options: &Options,
    manner: Manner,
    writing: &Mutex<()>,
) -> anyhow::Result<bool> {
    let mut page = page.clone();
    let record = records::read_for(project, &page.chapter).unwrap_or_default();
    let new = accept::collect_new(&mut page.chapter, &record);
    let chapter = &page.chapter;
    let files = inputs::files(project, chapter);
    let Trial { observed, warnings, .. } = observe(project, &page, options, manner, new)?;
    let is_strict = project.overrides.is_strict(chapter);
    // The new output may have settled a masked failure.
    let needs_check = is_strict && !warnings.is_empty();
    for (block, why) in accept::left_out(chapter, &observed) {
        eprintln!("{}", printable(&format!("not written  {}  {why}", block.at)));
    }

    let alone = writing.lock().unwrap_or_else(PoisonError::into_inner);
    let accepted = save(project, chapter, observed, &files, manner)?;
    let Some(Accepted { page, is_whole: true }) = accepted else { return Ok(false) };
    drop(alone);
    if !needs_check {
        return Ok(true);
    }

    note(options, &format!("{}: checking the result", chapter.name));
    let policy = Policy { stop: Stop::Never, is_strict, ..Policy::default() };
    let trial = trial::run(project, &page, options, &policy, |_| Ok(()))?;
    report::print_warnings(project, &trial.warnings);
    report::print_drifts(project, "a check still fails: ", &trial.drifts);
    Ok(trial.drifts.is_empty())
}

/// Runs a chapter. If its text would change, runs it again to find the values that differ, and
/// then has the new text confirmed.
fn observe(
    project: &Project,
    page: &Page,
    options: &Options,
    manner: Manner,
    new: BTreeSet<usize>,
) -> anyhow::Result<Trial> {
    let chapter = &page.chapter;
    accept::long_waits(chapter, &new).iter().for_each(|text| note(options, text));
    let mut policy = Policy {
        stop: Stop::AtFailure,
        new_blocks: new,
        may_update_page: true,
        ..Policy::default()
    };

    let mut first = trial::run(project, page, options, &policy, |_| Ok(()))?;
    report::print_warnings(project, &first.warnings);
    accept::hold_consequences(chapter, &mut first.observed);
    let seen = &mut first.observed.blocks;
    let is_chosen = |at: &usize| options.block.is_none() || chapter.blocks[*at].id == options.block;
    seen.retain(|at, seen| is_chosen(at) || compare::has_failed(&chapter.blocks[*at], seen));

    // Further runs only confirm new text, which `save` would then refuse to write.
    if !manner.can_change_text() {
        return Ok(first);
    }

    let edited = accept::edited_blocks(chapter, &first.observed);
    if !edited.is_empty() {
        note(options, &format!("{}: running again, to find the values that differ", chapter.name));
        std::thread::sleep(SECOND_RUN_DELAY);
        // Output that nobody has read may show a state that passes, such as a server that starts.
        let has_printed =
            |at: &usize| first.observed.blocks[at].steps.iter().any(|it| !it.lines.is_empty());
        let unread = edited.iter().filter(|at| hidden::is_collected(&chapter.blocks[**at]));
        policy.delayed = unread.copied().filter(has_printed).collect();
        let second = trial::run(project, page, options, &policy, |cluster| {
            if chapter.header.making == Making::Fresh {
                for node in cluster.nodes() {
                    cluster.exec(&node, SKIP_PROCESSES, lab::STEP_LIMIT)?;
                }
            }
            Ok(())
        });
        let ChapterResult { blocks: seen, again, .. } = &mut first.observed;
        *again = second?.observed.blocks;
        for (_, seen) in
            seen.iter_mut().filter(|(at, _)| edited.contains(at) && !again.contains_key(at))
        {
            seen.unconfirmed = Some(accept::NOT_REACHED.to_owned());
        }
        accept::hold_consequences(chapter, &mut first.observed);
    }

    // After a contradiction, other blocks may have passed by luck too, so the count starts again.
    let needed = if manner.hidden { HIDDEN_CONFIRMATIONS } else { 1 };
    let mut confirmations = 0;
    for _ in 0..FURTHER_RUNS_MAX {
        let before = accept::edited_blocks(chapter, &first.observed);
        confirm(project, page, options, &mut first.observed)?;
        let is_confirmed = accept::edited_blocks(chapter, &first.observed) == before;
        confirmations = if is_confirmed { confirmations + 1 } else { 0 };
        if confirmations == needed {
            break;
        }
    }
    Ok(first)
}

/// Runs the text that `observed` would give, without saving it. Marks each edited block that does
/// not pass, so that it keeps its old text.
fn confirm(
    project: &Project,
    page: &Page,
    options: &Options,
    observed: &mut ChapterResult,
) -> anyhow::Result<()> {
    let chapter = &page.chapter;
    let edited = accept::edited_blocks(chapter, observed);
    if edited.is_empty() {
        return Ok(());
    }
    // If the author has edited the file meanwhile, `save` says so, and writes nothing.
    let now = documents::with_texts(project, page, &BTreeMap::new());
    if !now.is_ok_and(|now| now.source == chapter.source) {
        return Ok(());
    }

    let edits = accept::edits(chapter, &observed.blocks, &observed.again);
    let texts = edit::texts(&edits, &|path| project.read(path))?;
    let new = documents::with_texts(project, page, &texts).map_err(problem::error)?;
    anyhow::ensure!(
        new.blocks.len() == chapter.blocks.len(),
        "{}: the new output would add or remove a block; edit the output by hand",
        printable(&chapter.name)
    );

    note(options, &format!("{}: running again, to confirm the new text", chapter.name));
    let page = Page { path: page.path.clone(), chapter: new };
    let policy = Policy { stop: Stop::AtFailure, ..Policy::default() };
    let further = trial::run(project, &page, options, &policy, |_| Ok(()))?.observed.blocks;

    for (at, seen) in &mut observed.blocks {
        let block = &page.chapter.blocks[*at];
        if edited.contains(at) {
            let old = (&chapter.blocks[*at], &*seen);
            seen.unconfirmed = accept::contradiction(old, block, further.get(at));
        }
        if let Some(failed) = further.get(at).filter(|run| compare::has_failed(block, run))
            && !compare::has_failed(block, seen)
        {
            observed.again.insert(*at, failed.clone());
            seen.unconfirmed = Some(accept::FAILED_LATER.to_owned());
        }
    }
    Ok(())
}

/// Writes the recorded values, listings and tables into a chapter. False if wrong ones stay.
fn write_plain(project: &Project, chapter: &Chapter, manner: Manner) -> anyhow::Result<bool> {
    let texts = plain::texts(project, chapter)?;
    let is_valid =
        plain::drifts(project, chapter, &records::read(project, &chapter.name)?).is_empty();
    if texts.is_empty() || (is_valid && !manner.can_change_text()) {
        return Ok(true);
    }
    show(project, &texts)?;
    // The author may edit the chapter while the question is open.
    if !(manner.yes || (confirmed()? && plain::texts(project, chapter)? == texts)) {
        return Ok(is_valid);
    }
    plain::write(project, chapter, &texts).map(|()| true)
}

/// Prints the changes to these files.
fn show(project: &Project, texts: &BTreeMap<String, String>) -> anyhow::Result<()> {
    for (path, new) in texts {
        let lines = |text: &str| text.lines().map(str::to_owned).collect::<Vec<_>>();
        println!("{}", printable(path));
        if path.ends_with(".svg") {
            continue;
        }
        for line in diff::unified(&lines(&project.read(path)?), &lines(new)) {
            println!("{}", printable(&line));
        }
    }
    Ok(())
}

/// A chapter after its output was written.
pub(crate) struct Accepted {
    /// The page as it is now.
    pub(crate) page: Page,
    /// Whether the output of all blocks that ran was recorded.
    pub(crate) is_whole: bool,
}

/// Makes the output of a run the new expected output. Writes that output into the chapter's text
/// and into the chapter's record file. Returns `None` if nothing was written.
///
/// `files` holds the files that the chapter displays or copies to a node. The caller must read them
/// before the run, so that this function can detect whether a file was edited during the run.
pub(crate) fn save(
    project: &Project,
    chapter: &Chapter,
    mut observed: ChapterResult,
    files: &Files,
    manner: Manner,
) -> anyhow::Result<Option<Accepted>> {
    let is_unedited = |pages: &[Page]| {
        let same = pages.iter().any(|page| page.chapter.source == chapter.source);
        let same = same && inputs::files(project, chapter) == *files;
        if !same {
            eprintln!("{}  was edited while it ran, so nothing is written", chapter.name);
        }
        same
    };
    let read_pages = || select::pages(project, std::slice::from_ref(&chapter.name));
    let pages = read_pages()?;
    if !is_unedited(&pages) {
        return Ok(None);
    }

    let edits = accept::edits(chapter, &observed.blocks, &observed.again);
    let texts = edit::texts(&edits, &|path| project.read(path))?;

    show(project, &texts)?;
    // The author may edit the chapter while the question is open.
    let may_write = texts.is_empty() || manner.yes || (confirmed()? && is_unedited(&read_pages()?));
    if !may_write {
        println!("nothing written");
        return Ok(None);
    }
    for (path, new) in &texts {
        project.write(path, new)?;
    }
    // Writing the new output has changed the chapter's line numbers and digests.
    let is_same = |page: &Page| {
        page.chapter.name == chapter.name && page.chapter.blocks.len() == chapter.blocks.len()
    };
    let read_again = |pages: Vec<Page>| {
        let mut page = pages.into_iter().find(is_same)?;
        page.chapter.is_recorded = chapter.is_recorded;
        // A new block that has got no output must not pass as one that shows none.
        for (new, old) in page.chapter.blocks.iter_mut().zip(&chapter.blocks) {
            if let (Action::Console(new), Some(old)) = (&mut new.action, old.console()) {
                new.steps
                    .iter_mut()
                    .zip(&old.steps)
                    .for_each(|(a, b)| a.is_checked |= b.is_checked);
            }
        }
        Some(page)
    };
    let pages = if texts.is_empty() { pages } else { read_pages()? };
    let Some(mut page) = read_again(pages) else { return Ok(None) };
    let refusals = accept::drop_unacceptable(&page.chapter, &mut observed);
    let mut is_whole = refusals.is_empty();
    if chapter.is_recorded {
        // A chapter may show its own source, which has just changed.
        let files = inputs::files(project, &page.chapter);
        record(project, &page.chapter, &observed, &files, manner, is_whole)?;
        is_whole = is_whole && write_plain(project, &page.chapter, manner)?;
        if project.read(&chapter.source.at(0).file)?.lines().ne(&page.chapter.source.lines) {
            page = read_again(read_pages()?).unwrap_or(page);
        }
    }
    report::print_drifts(project, "cannot be accepted: ", &refusals);
    Ok(Some(Accepted { page, is_whole }))
}

fn record(
    project: &Project,
    chapter: &Chapter,
    observed: &ChapterResult,
    files: &Files,
    manner: Manner,
    is_whole: bool,
) -> anyhow::Result<()> {
    let mut old = records::read(project, &chapter.name).unwrap_or_default();
    let before = old.blocks.clone();
    renew::drop_outdated(chapter, &observed.blocks, &mut old);
    if manner.fresh {
        let has_run = |id: &str| {
            observed.blocks.keys().any(|at| chapter.blocks[*at].key.as_deref() == Some(id))
        };
        old.blocks.retain(|block| !has_run(&block.id));
    }
    let new = renew::record(chapter, &observed.blocks, &old, files);
    // The old record is right again if the author undoes the edit that has failed.
    if !is_whole && new.blocks.iter().all(|block| before.contains(block)) {
        return Ok(());
    }
    if !chapter.blocks.is_empty() || !old.chapter.is_empty() {
        let path = records::path(project, &chapter.name);
        project.write(&path, &record::print(&new))?;
        println!("recorded {path}{}", if is_whole { "" } else { " in part" });
    }
    Ok(())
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
