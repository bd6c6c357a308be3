//! Implements `write`. While an author writes a chapter, this command runs the saved blocks and
//! shows their output.
//!
//! Suppose the author edits block 5. The chapter then runs from block 5, on a cluster where only
//! blocks 1 to 4 have run. The next edit is usually in block 5 again. So after the run, this
//! command creates a new cluster and runs blocks 1 to 4 in advance. After a new block, the next one
//! usually follows it, so the cluster stays.
//!
//! A new block gets its output written into the chapter. The output of another block is recorded if
//! it matches the chapter. Otherwise, the difference is printed on the terminal.
//!
//! Outside a book, and in one without the directory `verified`, nothing is written into a page. It
//! may take minutes up to the edited block, so it keeps its nodes, and goes on from that block.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};

use super::accept::{Manner, save};
use super::report;
use crate::document::marks::sessions;
use crate::document::{Action, Block, Chapter, Header, Making};
use crate::judge::{Policy, Stop, Verdict, accept, stale};
use crate::project::{Page, Project, documents, inputs, records};
use crate::record::{ChapterRecord, FileRecord, Files, Observed};
use crate::run::{self, Left, Real, Run};
use lab::paths::Exit;

/// Runs saved blocks until the process ends. `show` builds the pages again.
pub fn run(project: &Project, show: &dyn Fn() -> anyhow::Result<()>) -> anyhow::Result<ExitCode> {
    if project.page_files().count() > 1 {
        return Err(Exit::error(Exit::USAGE, "`write` takes one page"));
    }
    let changes = Inotify::init(InitFlags::IN_CLOEXEC)?;
    let mut author = Author { project, show, ready: None, owed: BTreeMap::default() };
    let mut known: Option<Vec<Text>> = None;
    loop {
        // The watches come first, so that no save is lost while the chapters are read.
        watch(project, &changes, known.as_deref().unwrap_or_default());
        match documents::all(project) {
            Ok(pages) => {
                let texts = texts(project, pages);
                watch(project, &changes, &texts);
                known = Some(author.catch_up(texts, known.as_deref()));
            }
            Err(failure) => eprintln!("error: {failure:#}"),
        }
        // An editor causes several events per save, and this call reads all pending events at once.
        changes.read_events()?;
    }
}

/// Watches the directories of the chapters and of their files. A missing one is skipped.
fn watch(project: &Project, changes: &Inotify, texts: &[Text]) {
    let mut all: BTreeSet<PathBuf> = match project.is_book() {
        true => documents::folders(&project.sources()).into_iter().collect(),
        false => {
            project.page_files().map(|page| project.root().join(page).with_file_name("")).collect()
        }
    };
    for (Page { chapter, .. }, _) in texts {
        let starts = chapter.source.origins.iter().filter(|at| at.line == 1);
        let included = starts.map(|at| project.root().join(&*at.file));
        let copied = inputs::file_blocks(chapter).map(|(_, path)| project.root().join(path));
        all.extend(included.chain(copied).filter_map(|file| Some(file.parent()?.to_owned())));
    }
    for folder in all {
        let what = AddWatchFlags::IN_CLOSE_WRITE | AddWatchFlags::IN_MOVED_TO;
        let _missing = changes.add_watch(&folder, what);
    }
}

/// A copy of a page and of the files shown on it. The copy is made before the chapter runs.
type Text = (Page, Files);

fn texts(project: &Project, pages: Vec<Page>) -> Vec<Text> {
    let text = |page: Page| {
        let files = inputs::files(project, &page.chapter);
        (page, files)
    };
    pages.into_iter().map(text).collect()
}

/// The state of an editing session. It includes the cluster that was prepared for the next run.
struct Author<'a> {
    project: &'a Project,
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
    cluster: Real,
    /// The runner's state after each block that has run.
    left: Vec<Left>,
    /// How many blocks of a page have passed.
    passed: usize,
}

impl Ready {
    /// The block at which an edited page goes on. `None` if it needs new nodes: the header asks for
    /// others, or an event would have to be undone.
    fn continues_at(&self, page: &Chapter, files: &Files) -> Option<usize> {
        let (old, new) = (&self.chapter.header, &page.header);
        let pairs = self.chapter.blocks.iter().zip(&page.blocks).take(self.passed);
        let is_same = |(one, other): &(&Block, &Block)| {
            let values = |header: &Header| header.values.used(&one.frame.body.join("\n"));
            one.digest == other.digest
                && values(old) == values(new)
                && shown(one, &self.files) == shown(other, files)
        };
        let first = sessions::start_for(&page.blocks, pairs.take_while(is_same).count());
        let mut undone = self.chapter.blocks[first..self.left.len()].iter();
        let has_event = undone.any(|block| matches!(block.action, Action::Event { .. }));
        (old.names == new.names && old.machines == new.machines && !has_event).then_some(first)
    }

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
    /// Handles each chapter that differs from its text in `known`. At the start, `known` is `None`,
    /// and only blocks without a record run. Returns the texts as they are afterwards.
    fn catch_up(&mut self, mut texts: Vec<Text>, known: Option<&[Text]>) -> Vec<Text> {
        for text in &mut texts {
            let (page, files) = &*text;
            let old = known.unwrap_or_default().iter().find(|it| it.0.path == page.path);
            let is_same = match old {
                Some((old, old_files)) => {
                    old.chapter.source == page.chapter.source && files == old_files
                }
                None => {
                    let has_work = page.chapter.is_recorded && !self.is_recorded(text);
                    known.is_none() && self.project.is_book() && !has_work
                }
            };
            let has_new_nodes = old.is_some_and(|old| old.0.chapter.header != page.chapter.header);
            let has_records = self.project.folder().join("verified").is_dir();
            let has_nodes = page.chapter.header.making != Making::Nothing;
            text.0.chapter.is_recorded |= self.project.is_book() && has_records && has_nodes;
            let result = match text.0.chapter.is_recorded {
                _ if is_same => Ok(()),
                true => self.edited(text, has_new_nodes),
                false => self.edited_page(text).map(|()| {
                    if self.project.is_book() {
                        self.show(&text.0.chapter, Instant::now());
                    }
                }),
            };
            if let Err(failure) = result {
                eprintln!("error: {failure:#}");
            }
        }
        if known.is_none()
            && self.project.is_book()
            && let Err(failure) = self.warm_up(&texts)
        {
            eprintln!("error: {failure:#}");
        }
        texts
    }

    fn is_recorded(&self, (page, files): &Text) -> bool {
        let record = records::read(self.project, &page.chapter.name);
        record.is_ok_and(|record| stale::of_chapter(&page.chapter, &record, files).is_empty())
    }

    /// Runs the chapter that was saved last, because the author will probably add to it.
    fn warm_up(&mut self, texts: &[Text]) -> anyhow::Result<()> {
        let saved = |(page, _): &&Text| {
            let file = self.project.root().join(&*page.chapter.source.at(0).file);
            file.metadata().ok()?.modified().ok()
        };
        let last =
            texts.iter().filter(|text| text.0.chapter.header.machines.is_some()).max_by_key(saved);
        if let Some(text) = last.filter(|_| self.ready.is_none()) {
            self.ready = Some(self.prepare(text, text.0.chapter.blocks.len())?);
            eprintln!("{}  ready for the next edit", text.0.chapter.name);
        }
        Ok(())
    }

    /// Runs a chapter from its first edited block, and rebuilds the pages with the new output. Then
    /// prepares a cluster for the next edit. Updates `text` with the output that it writes.
    fn edited(&mut self, text: &mut Text, has_new_nodes: bool) -> anyhow::Result<()> {
        let start = Instant::now();
        let record = records::read(self.project, &text.0.chapter.name)?;
        let new = accept::collect_new(&mut text.0.chapter, &record);
        let chapter = &text.0.chapter.clone();
        let blocks = chapter.blocks.len();
        let first = if has_new_nodes { 0 } else { self.first(text, &record) };
        if chapter.header.making == Making::Nothing || first == blocks {
            self.accept(text, Observed::default())?;
            self.show(chapter, start);
            return Ok(());
        }
        self.owe(chapter, first);
        for text in accept::long_waits(chapter, &new) {
            eprintln!("{}", crate::document::printable(&text));
        }
        let mut ready = match self.ready.take().filter(|ready| ready.serves(text, first)) {
            Some(ready) => ready,
            None => self.prepare(text, first)?,
        };
        // Pause after the edited block. The page can then show that block's output without waiting
        // for the later blocks.
        let mut unfinished = None;
        for part in [first..first + 1, first + 1..blocks] {
            if unfinished.is_some() || part.is_empty() {
                break;
            }
            let before = records::read(self.project, &chapter.name)?;
            let (mut observed, verdict) =
                self.run(&text.0.chapter, &mut ready, part.clone(), &new)?;
            if !verdict.drifts.is_empty() {
                unfinished = observed.seen.pop_last().map(|(at, _)| at);
            }
            accept::hold_consequences(&text.0.chapter, &mut observed);
            if !self.accept(text, observed)? {
                // The author has saved again meanwhile. That save is handled next.
                return Ok(());
            }
            if part.start == first || records::read(self.project, &chapter.name)? != before {
                self.show(chapter, start);
            }
        }
        match unfinished {
            Some(at) => self.owe(&text.0.chapter, at),
            None => drop(self.owed.remove(&chapter.name)),
        }
        let is_added =
            new.contains(&(blocks - 1)) || record.fences.len() < chapter.own_blocks().count();
        self.ready = Some(if unfinished.is_none() && is_added {
            Ready { chapter: text.0.chapter.clone(), files: text.1.clone(), ..ready }
        } else {
            drop(ready);
            self.prepare(text, unfinished.unwrap_or(first))?
        });
        eprintln!("{}  ready for the next edit", chapter.name);
        Ok(())
    }

    /// Runs a page from its first block that is edited or has not passed, on the same nodes.
    fn edited_page(&mut self, text: &Text) -> anyhow::Result<()> {
        let (Page { chapter, .. }, files) = text;
        let start = Instant::now();
        if chapter.header.making == Making::Nothing {
            return Ok(());
        }

        let own = self.ready.take().filter(|ready| ready.chapter.name == chapter.name);
        let kept = own.and_then(|ready| Some((ready.continues_at(chapter, files)?, ready)));
        let repeats_blocks = kept.as_ref().is_some_and(|(first, ready)| *first < ready.left.len());
        // Nodes on which an edit cannot be undone are replaced.
        let kept = kept.and_then(|(first, mut ready)| {
            run::go_back(&ready.cluster, &mut ready.left, first).ok().map(|()| (first, ready))
        });
        let has_leftovers = repeats_blocks && kept.is_some();
        let (first, mut ready) = match kept {
            Some(kept) => kept,
            None => (0, self.prepare(text, 0)?),
        };
        let (_, verdict) =
            self.run(chapter, &mut ready, first..chapter.blocks.len(), &BTreeSet::new())?;
        let failed = verdict.drifts.iter().filter_map(|drift| {
            chapter.blocks.iter().position(|it| drift.label == format!("block {}", it.label()))
        });
        ready.passed = failed.min().unwrap_or(ready.left.len());
        if has_leftovers && !verdict.drifts.is_empty() {
            eprintln!("note: these nodes keep what earlier runs did; restart `write` for new ones");
        }
        let result = if verdict.drifts.is_empty() { "passes" } else { "fails" };
        let seconds = start.elapsed().as_secs_f64();
        eprintln!("{}  {result} after {seconds:.1} s; ready for the next edit", chapter.name);
        self.ready = Some(Ready { chapter: chapter.clone(), files: files.clone(), ..ready });
        Ok(())
    }

    fn owe(&mut self, chapter: &Chapter, at: usize) {
        self.owed.insert(chapter.name.clone(), chapter.blocks[at].digest.clone());
    }

    /// Returns the index of the block at which the run must start. Normally, this is the first
    /// edited block. The run starts earlier if the last run printed unexpected output at an earlier
    /// block, or started there and did not finish.
    fn first(&self, (page, files): &Text, record: &ChapterRecord) -> usize {
        let chapter = &page.chapter;
        let edited = first_edited(chapter, record, files);
        let owed = self.owed.get(&chapter.name);
        let owed = owed.and_then(|owed| chapter.blocks.iter().position(|b| b.digest == *owed));
        owed.map_or(edited, |owed| owed.min(edited))
    }

    /// Creates a cluster and runs the chapter's blocks `0..first`, without comparing their output.
    fn prepare(&self, (page, files): &Text, first: usize) -> anyhow::Result<Ready> {
        let chapter = &page.chapter;
        let blocks =
            if first == 0 { String::new() } else { format!(" and running {first} blocks on it") };
        eprintln!("{}  starting a new cluster{blocks}", chapter.name);
        let mut ready = Ready {
            chapter: chapter.clone(),
            files: files.clone(),
            cluster: Real::up(self.project, chapter).inspect(report::new_nodes)?,
            left: Vec::new(),
            passed: 0,
        };
        self.run(chapter, &mut ready, first..first, &BTreeSet::new())?;
        Ok(ready)
    }

    /// Runs the chapter up to the end of `blocks`, and prints the first difference in them.
    fn run(
        &self,
        chapter: &Chapter,
        on: &mut Ready,
        blocks: Range<usize>,
        new: &BTreeSet<usize>,
    ) -> anyhow::Result<(Observed, Verdict)> {
        let judged = !blocks.is_empty();
        let progress = |block: &Block| {
            if judged {
                eprintln!("  {:<28} {}", block.label(), block.place_name());
            }
        };
        let is_strict = self.project.overrides.is_strict(chapter);
        let policy = &Policy {
            stop: Stop::AtDifference,
            new: new.clone(),
            is_strict,
            writes_output: !new.is_empty(),
            ..Policy::default()
        };
        let run = Run {
            read: &|path| inputs::read_shown(self.project, path),
            policy,
            blocks,
            progress: &progress,
            finished: &|_, _| {},
        };
        let observed = run::resume(chapter, &on.cluster, &run, &mut on.left);
        // After a signal such as Ctrl-C, another thread removes the nodes, so the output may be
        // wrong. In that case, block here until the process exits, so that nothing is recorded.
        lab::wait_if_ending();
        let verdict = policy.judge(chapter, &observed);
        report::warnings(self.project, &verdict.warnings);
        report::drifts(self.project, "", &verdict.drifts);
        Ok((observed, verdict))
    }

    /// Writes and records the output. Returns `false` if the chapter was edited during the run.
    fn accept(&self, (page, files): &mut Text, observed: Observed) -> anyhow::Result<bool> {
        let manner = Manner { yes: true, fresh: false, hidden: false };
        let accepted = save(self.project, &page.chapter, observed, files, manner);
        let Ok(Some(accepted)) = accepted else {
            // The next look at the chapter must find a difference, even if the edit is undone.
            page.chapter.source.lines.clear();
            return accepted.map(|_| false);
        };
        *page = accepted.page;
        Ok(true)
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
/// After a deleted block, the next one counts as changed.
fn first_edited(chapter: &Chapter, record: &ChapterRecord, files: &Files) -> usize {
    if record.has_other_nodes(&chapter.header) {
        return 0;
    }
    let mut recorded = record.fences.iter();
    let moved = chapter.own_blocks().find(|block| recorded.next() != Some(&block.digest));
    let drifts = stale::of_chapter(chapter, record, files);
    let edited = |block: &Block| {
        moved.is_some_and(|first| first.span == block.span)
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

#[cfg(test)]
mod tests {

    use super::*;
    use crate::document::tests::chapter;
    use crate::judge::accept::renew;
    use crate::record::{Outputs, Seen};

    #[test]
    fn edit_runs_from_the_first_changed_block() {
        let block = |id: &str, command: &str| {
            format!("@run id={id}\n```console\n$ {command}\n```\n\nWords.\n\n")
        };
        let shown = "@file=x.yaml node=h1 to=/x\n```yaml\n```\n\n";
        let text = |a: &str, c: &str| {
            chapter(&format!("{}{shown}{}", block("a", a), block("c", c))).expect("a chapter")
        };
        let files = |text: &str| BTreeMap::from([("x.yaml".to_owned(), FileRecord::of(text))]);
        let (old, now) = (text("one", "two"), files("a: 1"));
        let seen: Outputs = (0..3).map(|at| (at, Seen::default())).collect();
        let record = renew::record(&old, &seen, &ChapterRecord::default(), &now);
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
