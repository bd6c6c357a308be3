//! Implements `book serve --live`. While an author writes a chapter, this command runs the edited
//! blocks and shows their output.
//!
//! Suppose the author edits block 5. The chapter then runs from block 5, on a cluster where only
//! blocks 1 to 4 have run. The next edit is usually in block 5 again. So after the run, this
//! command creates a new cluster and runs blocks 1 to 4 in advance.
//!
//! The chapter's text contains the expected output of each block. If the actual output matches, it
//! is recorded and shown on the page. Otherwise, the difference is printed on the terminal.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};

use crate::chapter::block::{Action, Block, Chapter};
use crate::chapter::header::Making;
use crate::library::{Files, Library, Page};
use crate::records::{ChapterRecord, FileRecord, compare};
use crate::runner::stage::Real;
use crate::runner::{Left, Outcome, Run};
use crate::verify::Played;
use crate::{runner, verify};

/// Reruns edited blocks until the process ends. `show` builds the pages again.
pub fn run(library: &Library, show: &dyn Fn() -> anyhow::Result<()>) -> anyhow::Result<ExitCode> {
    let changes = watch(library)?;
    let known = texts(library, library.pages()?);
    let mut author = Author { library, show, ready: None, owed: BTreeMap::default() };
    let Err(failure) = follow(&mut author, &changes, known);
    Err(failure)
}

/// Watches for writes to any file in the chapter and example folders.
fn watch(library: &Library) -> anyhow::Result<Inotify> {
    let changes = Inotify::init(InitFlags::IN_CLOEXEC)?;
    let roots = [library.folder().join("src"), library.root().join("examples")];
    for folder in folders(&roots) {
        let what = AddWatchFlags::IN_CLOSE_WRITE | AddWatchFlags::IN_MOVED_TO;
        changes.add_watch(&folder, what)?;
    }
    Ok(changes)
}

/// A copy of a page and of the files shown on it. The copy is made before the chapter runs.
type Text = (Page, Files);

fn texts(library: &Library, pages: Vec<Page>) -> Vec<Text> {
    let text = |page: Page| {
        let files = library.files(&page.chapter);
        (page, files)
    };
    pages.into_iter().map(text).collect()
}

fn follow(
    author: &mut Author<'_>,
    changes: &Inotify,
    mut known: Vec<Text>,
) -> anyhow::Result<std::convert::Infallible> {
    loop {
        // Wait for file events. An editor causes several events per save, and this call reads all
        // pending events at once.
        changes.read_events()?;
        let pages = match author.library.pages() {
            Ok(pages) => texts(author.library, pages),
            Err(failure) => {
                eprintln!("error: {failure:#}");
                continue;
            }
        };
        // `known` holds the chapters as they were before the last run. Compare them with the
        // current chapters to find all edits, including edits made during that run.
        let before = std::mem::take(&mut known);
        for text in pages {
            let name = &text.0.chapter.name;
            let old = before.iter().find(|(page, _)| page.chapter.name == *name);
            let same = old.is_some_and(|(page, files)| {
                page.chapter.source.lines == text.0.chapter.source.lines && *files == text.1
            });
            // Skip unchanged chapters, so that no cluster is created for them.
            let done = same
                || author.edited(&text, old).unwrap_or_else(|failure| {
                    eprintln!("error: {failure:#}");
                    true
                });
            known.push(if done { text } else { unread(text) });
        }
    }
}

/// Makes [`follow`] run a chapter again. Use this when the chapter's output was not recorded, for
/// example because the author saved the chapter while it was running.
///
/// [`follow`] detects edits by comparing each chapter with a copy in memory. This function empties
/// that copy, so the next comparison finds a difference.
fn unread((mut page, files): Text) -> Text {
    page.chapter.source.lines.clear();
    (page, files)
}

/// The state of an editing session. It includes the cluster that was prepared for the next run.
struct Author<'a> {
    library: &'a Library,
    show: &'a dyn Fn() -> anyhow::Result<()>,
    ready: Option<Ready>,
    /// Maps a chapter's name to the digest of its first unfinished block. A block is unfinished if
    /// its output was unexpected or could not be recorded. The chapter's next run must include that
    /// block.
    owed: BTreeMap<String, String>,
}

/// A cluster that is prepared for the author's next edit. The first blocks of a chapter have
/// already run on it, so the next run can skip them.
struct Ready {
    chapter: Chapter,
    files: Files,
    stage: Real,
    /// The runner's state after each block that has run.
    left: Vec<Left>,
}

impl Ready {
    /// Whether a run that starts at block `first` can use this cluster.
    fn serves(&self, (page, files): &Text, first: usize) -> bool {
        let (chapter, ran) = (&page.chapter, self.left.len());
        let same = |(one, other): (&Block, &Block)| {
            one.digest == other.digest && shown(one, &self.files) == shown(other, files)
        };
        self.chapter.name == chapter.name
            && self.chapter.header == chapter.header
            && ran <= first
            && self.chapter.blocks.iter().zip(&chapter.blocks).take(ran).all(same)
    }
}

impl Author<'_> {
    /// Runs a chapter from its first edited block, and rebuilds the pages with the new output. Then
    /// prepares a new cluster, to be ready for the next edit. Returns `false` if the output could
    /// not be recorded, for example because the chapter was edited again during the run.
    fn edited(&mut self, text: &Text, old: Option<&Text>) -> anyhow::Result<bool> {
        let (start, chapter) = (Instant::now(), &text.0.chapter);
        let (blocks, first) = (chapter.blocks.len(), self.first(text, old)?);
        if chapter.header.making == Making::Nothing || first == blocks {
            let whole = self.accept(text, Outcome::default());
            self.show(chapter, start);
            return Ok(whole);
        }
        self.owe(chapter, first);
        let mut ready = match self.ready.take().filter(|ready| ready.serves(text, first)) {
            Some(ready) => ready,
            None => self.prepare(text, first)?,
        };
        // Pause after the edited block. The page can then show that block's output without waiting
        // for the later blocks.
        let mut whole = true;
        let mut differed = self.play(text, &mut ready, first + 1, &mut whole)?;
        let before = self.library.record(&chapter.name)?;
        if first_edited(chapter, &before, &text.1) == blocks {
            self.show(chapter, start);
        }
        if differed.is_none() {
            differed = self.play(text, &mut ready, blocks, &mut whole)?;
            if self.library.record(&chapter.name)? != before {
                self.show(chapter, start);
            }
        }
        if let Some(at) = differed {
            self.owe(chapter, at);
        } else if whole {
            self.owed.remove(&chapter.name);
        }
        // Remove the old cluster first, because two clusters of one chapter would have the same
        // name.
        drop(ready);
        self.ready = Some(self.prepare(text, differed.unwrap_or(first))?);
        eprintln!("{}  ready for the next edit", chapter.name);
        Ok(whole)
    }

    fn owe(&mut self, chapter: &Chapter, at: usize) {
        self.owed.insert(chapter.name.clone(), chapter.blocks[at].digest.clone());
    }

    /// Returns the index of the block at which the run must start. Normally, this is the first
    /// edited block. The run starts earlier if the last run printed unexpected output at an earlier
    /// block, or started there and did not finish. It starts at block 0 if there is no `old` text,
    /// or if the chapter's header has changed.
    fn first(&self, (page, files): &Text, old: Option<&Text>) -> anyhow::Result<usize> {
        let chapter = &page.chapter;
        if old.is_none_or(|(old, _)| old.chapter.header != chapter.header) {
            return Ok(0);
        }
        let edited = first_edited(chapter, &self.library.record(&chapter.name)?, files);
        let owed = self.owed.get(&chapter.name);
        let owed = owed.and_then(|owed| chapter.blocks.iter().position(|b| b.digest == *owed));
        Ok(owed.map_or(edited, |owed| owed.min(edited)))
    }

    /// Creates a cluster and runs the chapter's blocks `0..first`, without comparing their output.
    fn prepare(&self, (page, files): &Text, first: usize) -> anyhow::Result<Ready> {
        let chapter = &page.chapter;
        eprintln!("{}  starting a new cluster and running {first} blocks on it", chapter.name);
        let logs = verify::failed(self.library, &chapter.name);
        let mut ready = Ready {
            chapter: chapter.clone(),
            files: files.clone(),
            stage: Real::up(chapter, self.library.root(), logs)?,
            left: Vec::new(),
        };
        self.run(chapter, &mut ready, first..first)?;
        Ok(ready)
    }

    /// Runs the chapter's next blocks, and stops before the block at index `end`. If a block's
    /// output matches the expected output in the chapter, the output is recorded. If the output
    /// differs, this function stops early and returns the index of that block.
    fn play(
        &self,
        text: &Text,
        on: &mut Ready,
        end: usize,
        whole: &mut bool,
    ) -> anyhow::Result<Option<usize>> {
        let mut outcome = self.run(&text.0.chapter, on, 0..end)?;
        outcome.drifts.iter().for_each(|drift| eprint!("{}", self.library.report(drift)));
        let differed = if outcome.drifts.is_empty() { None } else { outcome.seen.pop_last() };
        *whole &= self.accept(text, outcome);
        Ok(differed.map(|(at, _)| at))
    }

    fn run(
        &self,
        chapter: &Chapter,
        on: &mut Ready,
        blocks: Range<usize>,
    ) -> anyhow::Result<Outcome> {
        let rules = self.library.rules()?;
        let judged = !blocks.is_empty();
        let progress = |block: &Block| {
            if judged {
                eprintln!("  {:<28} {}", block.label(), block.place_name());
            }
        };
        let read = |path: &str| self.library.read(path);
        let run =
            Run { rules: &rules, read: &read, keep_going: false, blocks, progress: &progress };
        let outcome = runner::resume(chapter, &on.stage, &run, &mut on.left);
        // After a signal such as Ctrl-C, another thread removes the nodes, so the output may be
        // wrong. In that case, block here until the process exits, so that nothing is recorded.
        lab::wait_if_ending();
        Ok(outcome)
    }

    fn accept(&self, (page, files): &Text, outcome: Outcome) -> bool {
        let manner = verify::Manner { yes: true, fresh: false };
        let mut played = Played { outcome, ..Played::idle(page) };
        let reload = || self.library.pages();
        let done = verify::accept(self.library, &mut played, files, &reload, manner);
        // If recording fails, print the error and continue. The cause may be a half-finished edit
        // in another chapter. Returning `false` makes the server look at this chapter again after
        // the next edit.
        done.unwrap_or_else(|failure| {
            eprintln!("error: {failure:#}");
            false
        })
    }

    /// Builds the pages again. A failure is printed and otherwise ignored.
    fn show(&self, chapter: &Chapter, since: Instant) {
        match (self.show)() {
            Ok(()) => {
                let seconds = since.elapsed().as_secs_f64();
                eprintln!("{}  shown after {seconds:.1} s", chapter.name);
            }
            Err(failure) => eprintln!("error: {failure:#}"),
        }
    }
}

/// Returns the index of the first block that has changed since the recording. A block also counts
/// as changed if it shows a changed file. If nothing has changed, returns the number of blocks.
///
/// The index refers to `chapter.blocks`. That list contains only the blocks that have attributes,
/// such as `{node=h1}`. So the earliest change may affect a block that has no index: a deleted
/// block, or a block without attributes. In that case, the function returns the index of the next
/// block that is in `chapter.blocks`, or the number of blocks if none follows.
fn first_edited(chapter: &Chapter, record: &ChapterRecord, files: &Files) -> usize {
    let same = chapter.fences.iter().zip(&record.fences);
    let same = same.take_while(|(now, then)| now.digest == **then).count();
    let changed = chapter.fences.len().max(record.fences.len()) > same;
    let before = |block: &Block| {
        let mut fences = chapter.fences[..same].iter();
        !changed || fences.any(|fence| fence.at == block.at)
    };
    let drifts = compare::records(chapter, record, files);
    let edited = |block: &Block| {
        !before(block)
            || drifts.iter().any(|drift| drift.at == block.at)
            || shown(block, files) != shown(block, &record.files)
    };
    chapter.blocks.iter().position(edited).unwrap_or(chapter.blocks.len())
}

/// A block in the book can display the content of a file. Returns that file, or `None` for any
/// other kind of block.
fn shown<'a>(block: &Block, files: &'a Files) -> Option<&'a FileRecord> {
    match &block.action {
        Action::File(shown) => files.get(&shown.path),
        _ => None,
    }
}

/// Returns the given folders and all folders below them.
fn folders(of: &[PathBuf]) -> Vec<PathBuf> {
    let mut all: Vec<PathBuf> = of.iter().filter(|folder| is_folder(folder)).cloned().collect();
    let mut next = 0;
    while let Some(folder) = all.get(next).cloned() {
        let inner = std::fs::read_dir(&folder).into_iter().flatten().flatten();
        all.extend(inner.map(|entry| entry.path()).filter(|path: &PathBuf| is_folder(path)));
        next += 1;
    }
    all
}

fn is_folder(path: &Path) -> bool {
    path.is_dir() && !path.is_symlink()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chapter::tests::chapter;
    use crate::records::bless;
    use crate::records::compare::Seen;

    #[test]
    fn edit_runs_from_the_first_changed_block() {
        let block = |id: &str, command: &str| {
            format!("```console {{node=h1 id={id}}}\n$ {command}\n```\n\nWords.\n\n")
        };
        let shown = "```yaml {file=x.yaml node=h1 to=/x}\n```\n\n";
        let text = |a: &str, c: &str| {
            chapter(&format!("{}{shown}{}", block("a", a), block("c", c))).expect("a chapter")
        };
        let files = |text: &str| BTreeMap::from([("x.yaml".to_owned(), FileRecord::of(text))]);
        let (old, now) = (text("one", "two"), files("a: 1"));
        let seen: BTreeMap<usize, Seen> = (0..3).map(|at| (at, Seen::default())).collect();
        let record = bless::record(&old, &seen, &ChapterRecord::default(), &now);
        for (new, then, wanted) in [
            (text("one", "two"), files("a: 1"), 3),
            (text("one", "three"), files("a: 1"), 2),
            (text("one", "three"), files("a: 2"), 1),
            (text("zero", "two"), files("a: 1"), 0),
        ] {
            assert_eq!(first_edited(&new, &record, &then), wanted);
        }
    }
}
