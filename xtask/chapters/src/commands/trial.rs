//! Runs a chapter on new nodes and has it judged, for `check` and `accept`.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use super::narrator::Narrator;
use super::report::note;
use super::select::Options;
use crate::document::{self, Block, Chapter, Making, problem};
use crate::judge::{Drift, Policy, Verdict};
use crate::project::{Page, Project, checked, examples, git, inputs};
use crate::record::check::Circumstances;
use crate::record::{BlockResult, ChapterResult, software};
use crate::run::{self, Cluster, Real, RunOptions, requirements};
use lab::paths::Exit;
use lab::ui::Ui;

const JOURNAL: &str = "journalctl --sync; journalctl --no-pager --lines 10000";

/// Prints the end of each text file in `/var/log`, below its name. Those of the package manager
/// come from the image.
const LOG_FILES: &str = "grep -rIl . /var/log 2>/dev/null \
    | grep -vE '^/var/log/(apt/|(dpkg|alternatives|bootstrap|fontconfig)\\.log)' \
    | while read -r file; do tail -v -n 1000 \"$file\"; done";

/// Time limit for a question about a version. A server may ignore `--version`, and never end.
const VERSION_LIMIT: Duration = Duration::from_secs(10);

/// The result of one chapter.
pub(crate) struct Trial {
    pub(crate) page: Page,
    pub(crate) observed: ChapterResult,
    /// The differences from the chapter's text, and from its record.
    pub(crate) drifts: Vec<Drift>,
    pub(crate) warnings: Vec<Drift>,
    /// `None` if the chapter has not run, or its run was no check.
    pub(crate) circumstances: Option<Circumstances>,
    /// Whether the chapter was skipped because it passed before and has not changed.
    pub(crate) is_cached: bool,
    /// What this machine lacks to run the chapter.
    pub(crate) missing_feature: Option<String>,
}

impl Trial {
    /// The result of a chapter that was not run.
    pub(crate) fn not_run(page: &Page) -> Trial {
        Trial {
            page: page.clone(),
            observed: ChapterResult::default(),
            drifts: Vec::new(),
            warnings: Vec::new(),
            circumstances: None,
            is_cached: false,
            missing_feature: None,
        }
    }
}

/// Runs a chapter on a new cluster, and removes that. `before` gets the cluster first.
pub(super) fn run(
    project: &Project,
    page: &Page,
    options: &Options,
    policy: &Policy,
    before: impl FnOnce(&dyn Cluster) -> anyhow::Result<()>,
) -> anyhow::Result<Trial> {
    let chapter = &page.chapter;
    if chapter.header.making == Making::Nothing {
        return Ok(Trial::not_run(page));
    }
    let started = Instant::now();
    let what = if project.is_book() { "chapter" } else { "page" };
    let narrator = options.narrates.then(|| Narrator::begin(project, page));
    if narrator.is_none() {
        note(options, &format!("{what} {}", chapter.name));
    }

    // If several chapters run at once, each line starts with the chapter's name.
    let whose = if options.jobs > 1 { format!("{}: ", chapter.name) } else { String::new() };
    let progress = |block: &Block| match &narrator {
        Some(narrator) => narrator.announce(block),
        None => {
            // The heading has named the page. An included or an earlier page has its own lines.
            let mut label = block.label();
            if label == block.at.to_string() && block.at.file == chapter.source.at(0).file {
                label = format!("at line {}", block.at.line);
            }
            note(options, &format!("  {whose}{label:<28} {}", block.place_name()));
        }
    };
    let finished = |block: &Block, seen: &BlockResult| {
        if let Some(narrator) = &narrator {
            narrator.show_output(block, seen);
        }
    };
    let at = |id: &Option<String>| {
        id.as_ref().and_then(|_| chapter.blocks.iter().position(|block| block.id == *id))
    };
    let run = RunOptions {
        read: &|path| inputs::read_shown(project, path),
        policy,
        blocks: at(&options.from_block).unwrap_or(0)
            ..at(&options.block).map_or(chapter.blocks.len(), |last| last + 1),
        progress: &progress,
        finished: &finished,
    };

    // After an error or a panic, dropping the cluster removes it.
    let cluster = Real::up(project, chapter).inspect(super::report::new_nodes)?;
    before(&cluster)?;
    let is_check = !policy.may_update_page;
    let mut programs = Vec::new();
    if is_check {
        programs = software::of_image(&chapter.header, &|command| ask(&cluster, command));
    }
    let observed = run::chapter(chapter, &cluster, &run);
    lab::wait_if_ending();

    let Verdict { drifts, warnings } = policy.judge(chapter, &observed);
    if !drifts.is_empty() {
        keep_logs(project, chapter, &cluster, observed.logs.clone(), options);
    }
    let circumstances = is_check.then(|| {
        let added = software::added(chapter, &|command| ask(&cluster, command));
        let programs = software::joined(programs, added);
        let commit = git::commit(project);
        let file = chapter.source.at(0).file;
        Circumstances {
            date: checked::today(),
            local_changes: commit.is_some() && git::has_local_changes(project, &file),
            commit,
            software: software::listed(&programs),
            versions: software::versions(&programs),
        }
    });
    cluster.down()?;
    match &narrator {
        Some(narrator) if drifts.is_empty() && options.block.is_none() => narrator.conclude(),
        Some(_) => {}
        None => {
            note(options, &format!("  {whose}done in {:.1} s", started.elapsed().as_secs_f64()))
        }
    }
    Ok(Trial { observed, drifts, warnings, circumstances, ..Trial::not_run(page) })
}

/// The first line that a command prints, on the first node on which it succeeds.
fn ask(cluster: &dyn Cluster, command: &str) -> Option<String> {
    let states = cluster.states().unwrap_or_default();
    for node in states.iter().filter(|node| node.state == lab::engine::State::Running) {
        match cluster.exec(&node.name, command, VERSION_LIMIT) {
            Ok(output) if output.timed_out => return None,
            Ok(output) if output.exit == 0 => {
                return output.lines.into_iter().next().filter(|line| !line.is_empty());
            }
            _ => {}
        }
    }
    None
}

/// Saves the logs of a failed chapter's nodes, and the output of its servers.
fn keep_logs(
    project: &Project,
    chapter: &Chapter,
    cluster: &Real,
    mut logs: BTreeMap<String, Vec<String>>,
    options: &Options,
) {
    for node in cluster.nodes() {
        let log = logs.entry(node.clone()).or_default();
        if chapter.header.needs_toolkit() {
            log.extend(cluster.logs(&node).unwrap_or_default());
        }
        if chapter.header.has_systemd() {
            let journal = cluster.exec(&node, JOURNAL, Duration::from_secs(30));
            log.extend(journal.map(|output| output.lines).unwrap_or_default());
        }

        // Many servers write neither to the journal nor to their output.
        if let Ok(files) = cluster.exec(&node, LOG_FILES, lab::STEP_LIMIT)
            && files.exit == 0
        {
            logs.insert(format!("{node}.var-log"), files.lines);
        }
    }
    let folder = project.logs(&chapter.name);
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

/// Rejects what would fail later, before any node starts. Then updates the packages if asked to.
pub(crate) fn prepare(project: &Project, pages: &[Page], options: &Options) -> anyhow::Result<()> {
    pages.iter().try_for_each(|page| requirements::check_allowed(project, &page.chapter))?;
    for doubt in pages.iter().flat_map(|page| document::doubts::of(&page.chapter)) {
        eprintln!("warning: {doubt}");
    }
    let runs = |page: &Page| page.chapter.blocks.iter().any(|block| block.action.has_output());
    if !project.is_book() && !pages.iter().any(runs) {
        let text =
            "nothing would run; a page needs `<!-- quorate: nodes = 1 -->` and a shell block";
        let at = pages.first().map(|page| format!("{}:1: ", problem::printable(&page.path)));
        return Err(Exit::error(Exit::FAILED, at.unwrap_or_default() + text));
    }
    if project.is_book() && !pages.iter().any(has_header) {
        check_any_header(project)?;
    }
    let has_packages = |page: &Page| {
        page.chapter.header.machines.as_ref().is_some_and(|machines| machines.image.is_none())
    };
    if options.update && pages.iter().any(has_packages) {
        lab::update_machines(Ui::new(options.json, false))?;
    }
    Ok(())
}

fn has_header(page: &Page) -> bool {
    page.chapter.header.making != Making::Nothing
}

/// Says how to start, if no page of a book has a header yet.
fn check_any_header(project: &Project) -> anyhow::Result<()> {
    if examples::with_book(project)?.iter().any(has_header) {
        return Ok(());
    }

    let sources = project.sources();
    let here = std::env::current_dir().unwrap_or_default();
    let short = sources.strip_prefix(here).ok().filter(|it| !it.is_empty());
    let draft =
        format!("{} draft {}", lab::surroundings::Hint::Book, short.unwrap_or(&sources).display());
    let text = format!("no page has a header, so nothing would run; start with `{draft}`");
    Err(Exit::error(Exit::FAILED, problem::printable(&text)))
}
