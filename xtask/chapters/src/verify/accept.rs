//! Implements `accept`: runs chapters, and writes their output into their text and their records.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Duration;

use lab::paths::Exit;

use super::{Options, Played, Purpose, chosen, held, note, play, prepare};
use crate::chapter::block::Chapter;
use crate::library::{Files, Library, Page};
use crate::problem::printable;
use crate::records::{bless, compare, hidden};
use crate::runner::{Outcome, parallel};
use crate::{plain, provenance, records};

/// The second run of a chapter starts this much later, so that no time in seconds is the same.
const LATER: Duration = Duration::from_secs(1);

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
    /// In pages, also record the output of the blocks that show none, in comments that readers do
    /// not see
    #[arg(long)]
    pub hidden: bool,
}

/// Runs chapters, shows the differences, and writes the new output into each chapter's text and
/// record file.
pub fn bless(library: &Library, options: &Options, manner: Manner) -> anyhow::Result<ExitCode> {
    let mut pages = chosen(&library.pages_with(&options.chapter)?, options)?;
    if manner.hidden {
        pages.iter_mut().for_each(|page| hidden::collect(&mut page.chapter));
    }
    if !manner.yes && library.is_own() && provenance::changed(library, "examples") == Some(true) {
        let text = "examples/ has uncommitted changes; commit them, or pass --yes";
        return Err(Exit::error(Exit::FAILED, text));
    }
    prepare(library, &pages, options)?;
    // Without `--yes`, the command asks the author to confirm each chapter's changes. In that case,
    // run one chapter at a time.
    let options = &Options { jobs: if manner.yes { options.jobs } else { 1 }, ..options.clone() };
    let writing = Mutex::new(());
    let one = |page: &Page| {
        let chapter = &page.chapter;
        let files = library.files(chapter);
        let is_chosen =
            |at: &usize| options.block.is_none() || chapter.blocks[*at].id == options.block;
        let mut outcome = play(library, page, options, Purpose::Accept)?.outcome;
        outcome
            .seen
            .retain(|at, seen| is_chosen(at) || compare::has_failed(&chapter.blocks[*at], seen));
        let changes_text = !bless::edits(chapter, &outcome.seen, &outcome.again).is_empty();
        if changes_text && chapter.header.dialect.shows_real_values {
            note(
                options,
                &format!("{}: running again, to find the values that differ", chapter.name),
            );
            std::thread::sleep(LATER);
            outcome.again = play(library, page, options, Purpose::AcceptAgain)?.outcome.seen;
        }

        // The new output may have settled a finding. A hidden one may vary more than two runs show.
        let needs_check = (library.is_strict(chapter) && !outcome.warnings.is_empty())
            || (manner.hidden && changes_text);
        let alone = held(&writing);
        let played = Played { outcome, ..Played::idle(page) };
        let Some(Accepted { page, is_whole: true }) = accept(library, played, &files, manner)?
        else {
            return Ok(false);
        };
        if chapter.header.dialect.is_recorded && !write_plain(library, &page.chapter, manner)? {
            return Ok(false);
        }
        drop(alone);
        if needs_check { passes_check(library, &page, options) } else { Ok(true) }
    };
    let good = parallel::each(&pages, options.jobs, &one)?.into_iter().all(|good| good);
    Ok(if good { ExitCode::SUCCESS } else { ExitCode::from(Exit::FAILED) })
}

/// Checks a chapter that has just been accepted, and reports what still fails.
fn passes_check(library: &Library, page: &Page, options: &Options) -> anyhow::Result<bool> {
    note(options, &format!("{}: checking the result", page.chapter.name));
    let options = &Options { keep_going: true, ..options.clone() };
    let drifts = play(library, page, options, Purpose::Check(&Mutex::default()))?.drifts;
    for drift in &drifts {
        eprintln!("a check still fails: {}", library.report(drift).trim_end());
    }
    Ok(drifts.is_empty())
}

/// Writes the listings and tables into a recorded chapter. Returns false if wrong ones stay.
fn write_plain(library: &Library, chapter: &Chapter, manner: Manner) -> anyhow::Result<bool> {
    let texts = plain::texts(library, chapter)?;
    let mut record = library.record(&chapter.name)?;
    let is_valid = plain::drifts(library, chapter, &record).is_empty();
    if texts.is_empty() || (is_valid && !manner.yes && !std::io::stdin().is_terminal()) {
        return Ok(true);
    }
    show(library, &texts)?;
    // The author may edit the chapter while the question is open.
    if !(manner.yes || (confirmed()? && plain::texts(library, chapter)? == texts)) {
        return Ok(is_valid);
    }
    texts.iter().try_for_each(|(path, text)| library.write(path, text))?;
    // A chapter may show its own source.
    let files = library.files(chapter).into_iter();
    record.files.extend(files.filter(|(path, _)| texts.contains_key(path)));
    library.write(&library.record_path(&chapter.name), &records::print(&record))?;
    Ok(true)
}

/// Prints the changes to these files.
fn show(library: &Library, texts: &BTreeMap<String, String>) -> anyhow::Result<()> {
    for (path, new) in texts {
        let lines = |text: &str| text.lines().map(str::to_owned).collect::<Vec<_>>();
        println!("{}", printable(path));
        if path.ends_with(".svg") {
            continue;
        }
        for line in compare::unified(&lines(&library.read(path)?), &lines(new)) {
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
pub(crate) fn accept(
    library: &Library,
    played: Played,
    files: &Files,
    manner: Manner,
) -> anyhow::Result<Option<Accepted>> {
    let Played { page: Page { chapter, .. }, mut outcome, .. } = played;
    let is_unedited = |pages: &[Page]| {
        let same = pages.iter().any(|page| page.chapter.source == chapter.source);
        let same = same && library.files(&chapter) == *files;
        if !same {
            eprintln!("{}  was edited while it ran, so nothing is written", chapter.name);
        }
        same
    };
    let read_pages = || library.pages_with(std::slice::from_ref(&chapter.name));
    let pages = read_pages()?;
    if !is_unedited(&pages) {
        return Ok(None);
    }
    let texts = edited_texts(library, &chapter, &outcome, &pages)?;
    show(library, &texts)?;
    // The author may edit the chapter while the question is open.
    let may_write = texts.is_empty() || manner.yes || (confirmed()? && is_unedited(&read_pages()?));
    if !may_write {
        println!("nothing written");
        return Ok(None);
    }
    for (path, new) in &texts {
        library.write(path, new)?;
    }
    // Writing the new output has changed the chapter's line numbers and digests.
    let is_same = |page: &Page| {
        page.chapter.name == chapter.name && page.chapter.blocks.len() == chapter.blocks.len()
    };
    let pages = if texts.is_empty() { pages } else { read_pages()? };
    let Some(page) = pages.into_iter().find(is_same) else { return Ok(None) };
    let refusals = drop_unacceptable(library, &page.chapter, &mut outcome);
    let is_whole = refusals.is_empty();
    // A chapter may show its own source, which has just changed.
    if chapter.header.dialect.is_recorded {
        record(library, &page.chapter, &outcome, &library.files(&page.chapter), manner, is_whole)?;
    }
    for refusal in refusals {
        eprintln!("cannot be accepted: {}", refusal.trim_end());
    }
    Ok(Some(Accepted { page, is_whole }))
}

/// The new text of each file that gets output or an ID.
fn edited_texts(
    library: &Library,
    chapter: &Chapter,
    outcome: &Outcome,
    pages: &[Page],
) -> anyhow::Result<BTreeMap<String, String>> {
    let blocks = pages.iter().flat_map(|page| &page.chapter.blocks);
    let taken: BTreeSet<&str> = blocks.filter_map(|block| block.id.as_deref()).collect();
    let mut edits = bless::edits(chapter, &outcome.seen, &outcome.again);
    edits.extend(bless::ids(chapter, &outcome.seen, &taken));
    Ok(bless::texts(&edits, &|path| library.read(path))?)
}

/// Removes the blocks whose output does not match the written chapter from `outcome`. Returns a
/// report for each.
fn drop_unacceptable(library: &Library, chapter: &Chapter, outcome: &mut Outcome) -> Vec<String> {
    let mut refusals = Vec::new();
    outcome.seen.retain(|index, seen| {
        let block = &chapter.blocks[*index];
        let second = || {
            let again = outcome.again.get(index)?;
            let drift = compare::run(chapter, block, again)?;
            let next = match compare::has_failed(block, again) {
                true => {
                    "this happened only in the second run; if the block must wait, add \
                         `eventually=10s`"
                }
                false => {
                    "the lines differ between two runs; write `...` for those that come and \
                          go, or add `match=subset`"
                }
            };
            Some(compare::Drift { next: next.to_owned(), ..drift })
        };
        let mut drift = compare::run(chapter, block, seen).or_else(second);
        if let Some(drift) = &mut drift {
            let obstacle = bless::obstacle(chapter, block, seen, outcome.again.get(index));
            if let Some(why) = obstacle.filter(|_| !compare::has_failed(block, seen)) {
                drift.next = why;
            }
            refusals.push(library.report(drift));
        }
        drift.is_none()
    });
    refusals
}

fn record(
    library: &Library,
    chapter: &Chapter,
    outcome: &Outcome,
    files: &Files,
    manner: Manner,
    is_whole: bool,
) -> anyhow::Result<()> {
    let mut old = library.record(&chapter.name).unwrap_or_default();
    let before = old.blocks.clone();
    bless::drop_outdated(
        chapter,
        &outcome.seen,
        &library.rules(chapter.header.language)?,
        &mut old,
    );
    if manner.fresh {
        let has_run =
            |id: &str| outcome.seen.keys().any(|at| chapter.blocks[*at].id.as_deref() == Some(id));
        old.blocks.retain(|block| !has_run(&block.id));
    }
    let new = bless::record(chapter, &outcome.seen, &old, files);
    // The old record is right again if the author undoes the edit that has failed.
    if !is_whole && new.blocks.iter().all(|block| before.contains(block)) {
        return Ok(());
    }
    let is_needed = if chapter.header.dialect.is_explicit {
        !new.fences.is_empty()
    } else {
        !chapter.blocks.is_empty()
    };
    if is_needed || !old.chapter.is_empty() {
        let path = library.record_path(&chapter.name);
        library.write(&path, &records::print(&new))?;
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
