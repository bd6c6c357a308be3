//! Implements `write`: each time that an author saves a page, it runs from the first block that has
//! changed or failed, on nodes that keep running.
//!
//! In a book with records, a new block gets its output written into the chapter, and each block
//! that passes is recorded. Other pages are never changed.

mod inputs;
mod nodes;
mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use self::inputs::SavedPage;
use self::nodes::LivingNodes;
use self::requests::{Request, Requests};
use super::accept::{Manner, save};
use super::report;
use crate::document::{Block, Chapter, Making, printable};
use crate::judge::{Policy, Stop, accept, stale};
use crate::project::{self, Project, documents, records};
use crate::record::ChapterResult;
use crate::run::single::Audience;
use crate::run::{self, RunOptions};
use lab::paths::Exit;

/// Runs saved blocks until the process ends. `show` builds the preview of a book again.
pub fn run(project: &Project, show: &dyn Fn() -> anyhow::Result<()>) -> anyhow::Result<ExitCode> {
    if project.page_files().count() > 1 {
        return Err(Exit::error(Exit::USAGE, "`write` takes one page"));
    }
    eprintln!("save to run your changes; Enter starts again on new nodes, and Ctrl-C stops");
    let requests = Requests::new()?;
    let mut author = Author { project, known: None, nodes: None, previewed: BTreeMap::new() };
    let mut request = Request::Saved;
    loop {
        // The watches come first, so that no save is lost while the pages are read.
        let pages = project.page_files().map(|page| project.root().join(page).with_file_name(""));
        let book = project.is_book().then(|| documents::folders(&project.sources()));
        pages.chain(book.into_iter().flatten()).for_each(|folder| requests.watch(&folder));

        if let Err(failure) = author.catch_up(request, &requests, show) {
            eprintln!("error: {failure:#}");
        }
        request = requests.next()?;
    }
}

/// The state of an editing session.
struct Author<'a> {
    project: &'a Project,
    /// The pages as they were handled last. `None` at the start.
    known: Option<Vec<SavedPage>>,
    /// The nodes of the page that has run last.
    nodes: Option<LivingNodes>,
    /// The versions of the files in the preview.
    previewed: BTreeMap<PathBuf, String>,
}

impl Author<'_> {
    /// Handles each page that has changed, and then builds the preview if that has changed too.
    fn catch_up(
        &mut self,
        request: Request,
        requests: &Requests,
        show: &dyn Fn() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let started = Instant::now();
        let project = self.project;
        let mut pages = self.read_pages()?;
        let preview = self.preview_files(&pages);
        let included = preview.keys().filter_map(|file| file.parent());
        let folders = pages.iter().flat_map(|saved| &saved.folders).map(PathBuf::as_path);
        folders.chain(included).for_each(|folder| requests.watch(folder));

        // The page that the author will probably add to, or wants to see from its top.
        let mut wanted = None;
        if self.known.is_none() {
            wanted = last_saved(project, &pages);
        } else if request == Request::NewNodes {
            wanted = self.nodes.take().map(|nodes| nodes.page.page.path);
            wanted = wanted.or_else(|| last_saved(project, &pages));
        }

        let mut has_run = false;
        for saved in &mut pages {
            match self.handle(saved, wanted.as_ref() == Some(&saved.page.path), started) {
                Ok(ran) => has_run |= ran,
                Err(failure) => eprintln!("error: {failure:#}"),
            }
        }
        let is_start = self.known.replace(pages).is_none();

        let is_changed = std::mem::replace(&mut self.previewed, preview) != self.previewed;
        if project.is_book() && (has_run || (is_changed && !is_start)) {
            show()?;
            eprintln!("preview built after {:.1} s", started.elapsed().as_secs_f64());
        }
        Ok(())
    }

    fn read_pages(&self) -> anyhow::Result<Vec<SavedPage>> {
        let project = self.project;
        let has_records = project.is_book() && project.folder().join("verified").is_dir();
        let mut pages = Vec::new();
        for mut page in documents::all(project)? {
            page.chapter.is_recorded |=
                has_records && page.chapter.header.making != Making::Nothing;
            pages.push(SavedPage::read(project, page));
        }
        Ok(pages)
    }

    fn preview_files(&self, pages: &[SavedPage]) -> BTreeMap<PathBuf, String> {
        if self.project.is_book() {
            inputs::of_preview(self.project, pages)
        } else {
            BTreeMap::new()
        }
    }

    /// Runs a page if it needs that. Returns whether it has run.
    fn handle(
        &mut self,
        saved: &mut SavedPage,
        is_wanted: bool,
        since: Instant,
    ) -> anyhow::Result<bool> {
        let chapter = saved.chapter();
        let old = self.known.iter().flatten().find(|old| old.page.path == saved.page.path);
        let runs_as_before = old.map_or(self.known.is_none(), |old| old.runs_like(saved));
        let has_same_text = old.is_some_and(|old| old.chapter().source == chapter.source);
        if runs_as_before && has_same_text && !is_wanted {
            return Ok(false);
        }

        let has_nodes = self.nodes.as_ref().is_some_and(|it| it.page.page.path == saved.page.path);
        let lacks_record = chapter.is_recorded && !self.has_record(saved);
        let needs_run = is_wanted || has_nodes || !runs_as_before || lacks_record;
        if chapter.header.making != Making::Nothing && needs_run {
            self.run_page(saved, since)?;
            return Ok(true);
        }
        if chapter.is_recorded && old.is_some() {
            self.record(saved, ChapterResult::default())?;
        }
        Ok(false)
    }

    fn has_record(&self, saved: &SavedPage) -> bool {
        let chapter = saved.chapter();
        let record = records::read(self.project, &chapter.name);
        record.is_ok_and(|record| stale::of_chapter(chapter, &record, &saved.files).is_empty())
    }

    /// The nodes that the page has run on, unless it needs new ones.
    fn nodes_for(&mut self, saved: &SavedPage) -> anyhow::Result<LivingNodes> {
        let name = &saved.chapter().name;
        let mut reason = String::new();
        if let Some(mut nodes) = self.nodes.take().filter(|it| it.page.chapter().name == *name) {
            match nodes.go_back_for(saved) {
                Ok(()) => return Ok(nodes),
                Err(why) => reason = format!(", because {why}"),
            }
        }
        eprintln!("{}", printable(&format!("{name}  starting a new cluster{reason}")));
        LivingNodes::start(self.project, saved)
    }

    /// Runs a page from its first block that has changed or failed, and prints the verdict.
    fn run_page(&mut self, saved: &mut SavedPage, since: Instant) -> anyhow::Result<()> {
        let project = self.project;
        let mut new = BTreeSet::new();
        if saved.chapter().is_recorded {
            let record = records::read(project, &saved.chapter().name)?;
            new = accept::collect_new(&mut saved.page.chapter, &record);
        }
        let chapter = &saved.chapter().clone();
        accept::long_waits(chapter, &new).iter().for_each(|text| eprintln!("{}", printable(text)));

        let next_save = Arc::new(NextSave::of(project, chapter));
        let mut nodes = self.nodes_for(saved)?;
        let policy = &Policy {
            stop: Stop::AtDifference,
            is_strict: project.overrides.is_strict(chapter),
            may_update_page: !new.is_empty(),
            new_blocks: new,
            ..Policy::default()
        };
        let progress = |block: &Block| {
            let number = chapter.blocks.iter().position(|other| std::ptr::eq(other, block));
            let count = format!("{}/{}", number.unwrap_or(0) + 1, chapter.blocks.len());
            let text = format!("  {count:>7}  {:<28} {}", block.label(), block.place_name());
            eprintln!("{}", printable(text.trim_end()));
        };
        let run = RunOptions {
            read: &|path| project::inputs::read_shown(project, path),
            policy,
            blocks: nodes.left.len()..chapter.blocks.len(),
            progress: &progress,
            finished: &|_, _| {},
        };
        let audience: Option<Arc<dyn Audience>> = Some(next_save);
        let mut observed = run::resume(chapter, &nodes.cluster, &run, &mut nodes.left, audience);
        // After Ctrl-C, another thread removes the nodes, so the output may be wrong.
        lab::wait_if_ending();

        let verdict = policy.judge(chapter, &observed);
        let has_failed = |block: &Block| verdict.drifts.iter().any(|drift| drift.is_of(block));
        nodes.passed = chapter.blocks.iter().position(has_failed).unwrap_or(nodes.left.len());
        report::print_warnings(project, &verdict.warnings);
        if nodes.has_leftovers && !verdict.drifts.is_empty() {
            eprintln!("note: these nodes keep what earlier runs did; press Enter for new ones");
        }
        report::print_drifts(project, "", &verdict.drifts);
        let result = if verdict.drifts.is_empty() { "passes" } else { "fails" };
        let seconds = since.elapsed().as_secs_f64();
        eprintln!("{}  {result} after {seconds:.2} s; ready for the next edit", chapter.name);

        nodes.page = saved.clone();
        let nodes = self.nodes.insert(nodes);
        if chapter.is_recorded {
            observed.blocks.retain(|index, _| *index < nodes.passed);
            accept::hold_elected(chapter, &policy.new_blocks, &mut observed);
            accept::hold_consequences(chapter, &mut observed);
            let first = observed.blocks.keys().next().copied();
            let is_recorded = self.record(saved, observed);
            if let Some(nodes) = &mut self.nodes {
                match is_recorded {
                    // The blocks that have got their output need not run again.
                    Ok(true) => nodes.page = saved.clone(),
                    _ => nodes.passed = first.unwrap_or(nodes.passed),
                }
            }
            is_recorded?;
        }
        Ok(())
    }

    /// Writes and records the output. Returns `false` if the page was saved again meanwhile.
    fn record(&self, saved: &mut SavedPage, observed: ChapterResult) -> anyhow::Result<bool> {
        let manner = Manner { yes: true, fresh: false, hidden: false };
        let accepted = save(self.project, saved.chapter(), observed, &saved.files, manner);
        let Ok(Some(accepted)) = accepted else {
            // The next look at the page must find a difference, even if the edit is undone.
            saved.page.chapter.source.lines.clear();
            return accepted.map(|_| false);
        };
        *saved = SavedPage::read(self.project, accepted.page);
        Ok(true)
    }
}

/// The page with nodes that was saved last. Nodes with an agent start only when a page changes.
fn last_saved(project: &Project, pages: &[SavedPage]) -> Option<String> {
    let time =
        |saved: &&SavedPage| modified(&project.root().join(&*saved.chapter().source.at(0).file));
    let may_start =
        |saved: &&SavedPage| !project.is_book() || saved.chapter().header.machines.is_some();
    pages.iter().filter(may_start).max_by_key(time).map(|saved| saved.page.path.clone())
}

fn modified(file: &Path) -> Option<SystemTime> {
    fs::metadata(file).ok()?.modified().ok()
}

/// Ends the wait of a block when the author saves its page again.
struct NextSave {
    file: PathBuf,
    last: Option<SystemTime>,
}

impl NextSave {
    fn of(project: &Project, chapter: &Chapter) -> NextSave {
        let file = project.root().join(&*chapter.source.at(0).file);
        NextSave { last: modified(&file), file }
    }
}

impl Audience for NextSave {
    fn command(&self, _text: &str) {}

    fn line(&self, _node: &str, _text: &str) {}

    fn repeats(&self) {}

    fn has_given_up(&self) -> bool {
        modified(&self.file) != self.last
    }
}
