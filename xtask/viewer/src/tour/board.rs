//! All that the tour's page shows of its nodes, and which block runs next. Pure.
//!
//! The browser keeps only drafts and the reading position, so a second tab and a reloaded one show
//! the same.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use chapters::commands::tour::protocol::{Edit, Job, Line, Mark, Order, Report, Verdict};
use chapters::commands::tour::{Outline, Role};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// How many of the worker's last lines the page shows.
const PROGRESS_LINES_MAX: usize = 12;
/// How many earlier commands the command line keeps, with their outputs.
const HISTORY_MAX: usize = 100;

/// What the reader asks for.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Wish {
    /// Start the page's nodes, unless they run.
    Start,
    /// Give the page new nodes. The reader has agreed to lose their work on the old ones.
    Reset,
    Run {
        block: usize,
        /// The reader's version of a file or of the commands.
        edited: Option<String>,
        /// See [`Edit::base`].
        base: Option<String>,
        /// See [`Edit::overwrites`].
        #[serde(default)]
        overwrites: bool,
        /// Whether to run the earlier blocks first. `None` if the reader was not asked yet.
        earlier: Option<bool>,
    },
    Type {
        nodes: Vec<String>,
        command: String,
    },
    Stop(Job),
    /// The reader has selected the command for a real shell, where the tour cannot see their work.
    Shell,
}

/// Why a wish has had no effect.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    NoContainers,
    NotInTheBook,
    NotEditable,
    NotStarted,
    Busy,
    /// So many earlier blocks have not run, so the reader must choose.
    EarlierBlocks(usize),
    /// The reader has worked on the nodes of another page, and must agree to their removal.
    WorkWouldBeLost,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Refusal::NoContainers => {
                "The blocks run in containers. Start Docker or Podman, and then restart the tour."
            }
            Refusal::NotInTheBook => "The book has nothing to run there.",
            Refusal::NotEditable => "Only files can be edited, and plain commands on a node.",
            Refusal::WorkWouldBeLost => {
                "You have edited files or typed commands on the nodes of another page. Starting \
                 this page deletes those nodes, with your edits."
            }
            Refusal::NotStarted => "Start the nodes of this page first.",
            Refusal::Busy => "This is still running.",
            Refusal::EarlierBlocks(1) => "The block before this one has not run yet.",
            Refusal::EarlierBlocks(count) => {
                return write!(f, "{count} earlier blocks have not run yet.");
            }
        })
    }
}

/// What has happened to the current nodes.
pub(super) enum News {
    /// The dashboard no longer shows the previous nodes.
    DashboardBegun,
    Progress(String),
    Report(Report),
    WorkerEnded,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Effect {
    ReplaceNodes(Outline),
    Order(Order),
}

#[derive(Default)]
pub(super) struct Board {
    nodes: Nodes,
    entries: BTreeMap<Job, Entry>,
    /// The positions of the blocks that wait for their turn, with the reader's changes.
    queue: VecDeque<(usize, Edit)>,
    /// The typed commands before the latest one. They outlive the nodes.
    history: VecDeque<Entry>,
    /// Rises with each change of an entry.
    version: u64,
}

#[derive(Default, Serialize)]
struct Nodes {
    /// Rises whenever the nodes are replaced. The page then forgets all entries.
    generation: u64,
    page: String,
    phase: Phase,
    has_picture: bool,
    /// Whether the reader has applied an edit, typed a command or asked for a shell.
    has_work: bool,
    progress: VecDeque<String>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Phase {
    #[default]
    Absent,
    Starting,
    Ready,
    Failed,
}

#[derive(Default, Serialize)]
struct Entry {
    #[serde(flatten)]
    state: State,
    lines: Vec<Line>,
    edited: Option<String>,
    /// Where a typed command runs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    nodes: Vec<String>,
    #[serde(skip)]
    version: u64,
}

#[derive(Default, Serialize)]
#[serde(tag = "state", content = "verdict", rename_all = "snake_case")]
enum State {
    #[default]
    Queued,
    Running,
    /// It runs again and again, until it has the expected output.
    Waiting,
    /// An earlier block or the nodes have failed.
    Cancelled,
    Finished(Verdict),
}

impl State {
    fn is_running(&self) -> bool {
        matches!(self, State::Running | State::Waiting)
    }

    fn is_open(&self) -> bool {
        self.is_running() || matches!(self, State::Queued)
    }
}

impl Board {
    pub(super) fn grant(&mut self, page: &Outline, wish: Wish) -> Result<Vec<Effect>, Refusal> {
        let has_nodes = self.has_nodes(page);
        match wish {
            Wish::Start if has_nodes => Ok(Vec::new()),
            Wish::Start | Wish::Run { .. } if !has_nodes && self.nodes.has_work => {
                Err(Refusal::WorkWouldBeLost)
            }
            Wish::Start | Wish::Reset => Ok(vec![self.replace_nodes(page)]),
            Wish::Run { block, edited, base, overwrites, earlier } => {
                self.enqueue(page, block, Edit { text: edited, base, overwrites }, earlier)
            }
            _ if !self.is_ready(&page.path) => Err(Refusal::NotStarted),
            Wish::Type { .. } if self.is_open(Job::Typed) => Err(Refusal::Busy),
            Wish::Type { nodes, command } => {
                self.archive_typed();
                self.nodes.has_work = true;
                self.begin(Job::Typed).nodes.clone_from(&nodes);
                Ok(vec![Effect::Order(Order::Typed { nodes, command })])
            }
            Wish::Shell => {
                self.nodes.has_work = true;
                Ok(Vec::new())
            }
            Wish::Stop(job) => Ok(vec![Effect::Order(Order::Stop(job))]),
        }
    }

    pub(super) fn note(&mut self, news: News) -> Vec<Effect> {
        match news {
            News::DashboardBegun => self.nodes.has_picture = true,
            News::Progress(line) => {
                if self.nodes.progress.len() == PROGRESS_LINES_MAX {
                    self.nodes.progress.pop_front();
                }
                self.nodes.progress.push_back(line);
            }
            News::Report(report) => self.note_report(report),
            News::WorkerEnded => {
                self.nodes.phase = Phase::Failed;
                self.nodes.has_picture = false;
                self.nodes.has_work = false;
                self.queue.clear();
                let open = self.entries.keys().copied().filter(|job| self.is_open(*job));
                for job in Vec::from_iter(open) {
                    self.change(job).state = State::Cancelled;
                }
            }
        }
        Vec::from_iter(self.next_block())
    }

    /// The nodes, and the entries that are newer than the version `seen`. Advances `seen`.
    pub(super) fn changes(&self, seen: &mut u64) -> Value {
        let changed = Vec::from_iter(self.entries.iter().filter(|(_, it)| it.version > *seen));
        let history = self.history.iter().filter(|it| it.version > *seen);
        let history = Vec::from_iter(history.map(|it| (it.version, it)));
        *seen = self.version;
        json!({"nodes": self.nodes, "entries": changed, "history": history})
    }

    /// Whether the nodes belong to this page, and take orders.
    pub(super) fn is_ready(&self, page: &str) -> bool {
        self.nodes.page == page && self.nodes.phase == Phase::Ready
    }

    fn archive_typed(&mut self) {
        let Some(mut entry) = self.entries.remove(&Job::Typed) else { return };
        if entry.state.is_open() {
            entry.state = State::Finished(Verdict::new(Mark::Differs, "Stopped"));
        }
        self.version += 1;
        entry.version = self.version;

        if self.history.len() == HISTORY_MAX {
            self.history.pop_front();
        }
        self.history.push_back(entry);
    }

    fn note_report(&mut self, report: Report) {
        match report {
            Report::Ready => {
                self.nodes.phase = Phase::Ready;
                self.nodes.progress.clear();
            }
            Report::Printed(job, line) => self.change(job).lines.push(line),
            Report::Repeated(job, lines) => {
                let entry = self.change(job);
                entry.state = State::Waiting;
                entry.lines = lines;
            }
            Report::Finished(job, verdict) => {
                if matches!(verdict.mark, Mark::Failed | Mark::Conflict) && job != Job::Typed {
                    for (later, _) in std::mem::take(&mut self.queue) {
                        self.change(Job::Block(later)).state = State::Cancelled;
                    }
                }
                self.change(job).state = State::Finished(verdict);
            }
            Report::Caused(_) | Report::Opened(_) => {}
        }
    }

    fn has_nodes(&self, page: &Outline) -> bool {
        self.nodes.page == page.path && matches!(self.nodes.phase, Phase::Starting | Phase::Ready)
    }

    fn is_open(&self, job: Job) -> bool {
        self.entries.get(&job).is_some_and(|entry| entry.state.is_open())
    }

    fn replace_nodes(&mut self, page: &Outline) -> Effect {
        self.nodes = Nodes {
            generation: self.nodes.generation + 1,
            page: page.path.clone(),
            phase: Phase::Starting,
            ..Nodes::default()
        };
        self.archive_typed();
        self.entries.clear();
        self.queue.clear();
        Effect::ReplaceNodes(page.clone())
    }

    fn enqueue(
        &mut self,
        page: &Outline,
        block: usize,
        edit: Edit,
        earlier: Option<bool>,
    ) -> Result<Vec<Effect>, Refusal> {
        match page.roles.get(block) {
            Some(Role::Commands)
                if edit.text.is_some() && !page.editable_commands.contains(&block) =>
            {
                return Err(Refusal::NotEditable);
            }
            Some(Role::HiddenFile) if edit.overwrites && edit.text.is_none() => {}
            Some(Role::Commands | Role::File) => {}
            _ => return Err(Refusal::NotInTheBook),
        }
        let has_nodes = self.has_nodes(page);
        if has_nodes && self.is_open(Job::Block(block)) {
            return Err(Refusal::Busy);
        }
        let has_run = |index| {
            let entry = self.entries.get(&Job::Block(index));
            has_nodes && entry.is_some_and(|entry| !matches!(entry.state, State::Cancelled))
        };
        let blocks = blocks_to_run(&page.roles, block, earlier, has_run)?;

        let mut effects = Vec::new();
        if !has_nodes {
            effects.push(self.replace_nodes(page));
        }
        for index in blocks {
            self.change(Job::Block(index)).state = State::Queued;
            self.queue
                .push_back((index, if index == block { edit.clone() } else { Edit::default() }));
        }
        self.nodes.has_work |= edit.text.is_some();
        self.change(Job::Block(block)).edited = edit.text;
        effects.extend(self.next_block());
        Ok(effects)
    }

    fn next_block(&mut self) -> Option<Effect> {
        let is_busy = self.entries.range(..Job::Typed).any(|(_, entry)| entry.state.is_running());
        if is_busy || self.nodes.phase != Phase::Ready {
            return None;
        }
        let (index, edit) = self.queue.pop_front()?;
        self.begin(Job::Block(index)).edited.clone_from(&edit.text);
        Some(Effect::Order(Order::Block { index, edit }))
    }

    fn begin(&mut self, job: Job) -> &mut Entry {
        let entry = self.change(job);
        entry.state = State::Running;
        entry.lines.clear();
        entry
    }

    fn change(&mut self, job: Job) -> &mut Entry {
        self.version += 1;
        let entry = self.entries.entry(job).or_default();
        entry.version = self.version;
        entry
    }
}

/// The blocks that a click on `block` runs. Hidden blocks prepare the next one, so they run with
/// it. Hidden files after a file are its counterparts on other nodes, so they run with that file.
fn blocks_to_run(
    roles: &[Role],
    block: usize,
    earlier: Option<bool>,
    has_run: impl Fn(usize) -> bool,
) -> Result<Vec<usize>, Refusal> {
    let mut first = (0..=block).rfind(|at| has_run(*at)).map_or(0, |last| block.min(last + 1));
    let left_out = Vec::from_iter((first..block).filter(|at| roles[*at].has_button()));
    match (left_out.last(), earlier) {
        (Some(_), None) => return Err(Refusal::EarlierBlocks(left_out.len())),
        (Some(last), Some(false)) => first = last + 1,
        _ => {}
    }

    let mut blocks = Vec::from_iter((first..=block).filter(|at| roles[*at] != Role::Shown));
    if roles[block] == Role::File {
        let counterparts = (block + 1..roles.len()).take_while(|at| roles[*at] == Role::HiddenFile);
        blocks.extend(counterparts.filter(|at| !has_run(*at)));
    }
    Ok(blocks)
}

#[cfg(test)]
mod tests {
    use chapters::commands::tour::Role::{Commands, File, HiddenCommands, HiddenFile, Shown};

    use super::*;

    fn page(path: &str) -> Outline {
        let roles = vec![Commands, Shown, File, HiddenFile, HiddenCommands, Commands];
        Outline { path: path.to_owned(), digest: String::new(), roles, editable_commands: vec![5] }
    }

    fn started() -> Board {
        let mut board = Board::default();
        board.grant(&page("a"), Wish::Start).unwrap();
        board.note(News::Report(Report::Ready));
        board
    }

    fn run(block: usize, earlier: Option<bool>) -> Wish {
        Wish::Run { block, edited: None, base: None, overwrites: false, earlier }
    }

    fn edit(block: usize) -> Wish {
        let edited = Some("x".to_owned());
        Wish::Run { block, edited, base: None, overwrites: false, earlier: Some(true) }
    }

    fn typed() -> Wish {
        Wish::Type { nodes: vec!["h1".into()], command: "ls".into() }
    }

    /// Lets each block end with `mark`, and returns the blocks that have run.
    fn blocks_after(board: &mut Board, wish: Wish, mark: Mark) -> Result<Vec<usize>, Refusal> {
        let mut effects = board.grant(&page("a"), wish)?;
        let mut blocks = Vec::new();
        while let [Effect::Order(Order::Block { index, .. })] = effects[..] {
            blocks.push(index);
            let report = Report::Finished(Job::Block(index), Verdict::new(mark, ""));
            effects = board.note(News::Report(report));
        }
        Ok(blocks)
    }

    #[test]
    fn later_block_asks_about_the_earlier_ones() {
        for (earlier, wanted) in [
            (None, Err(Refusal::EarlierBlocks(2))),
            (Some(true), Ok(vec![0, 2, 3, 4, 5])),
            (Some(false), Ok(vec![3, 4, 5])),
        ] {
            assert_eq!(blocks_after(&mut started(), run(5, earlier), Mark::Differs), wanted);
        }
    }

    #[test]
    fn hidden_blocks_run_once_without_a_question() {
        let mut board = started();
        let clicks = [0, 2, 2, 5, 5];
        let ran = clicks.map(|it| blocks_after(&mut board, run(it, None), Mark::Passed).unwrap());
        assert_eq!(ran, [vec![0], vec![2, 3], vec![2], vec![4, 5], vec![5]]);
    }

    #[test]
    fn failure_cancels_the_blocks_that_wait() {
        let mut board = started();
        assert_eq!(blocks_after(&mut board, run(5, Some(true)), Mark::Failed), Ok(vec![0]));
        assert_eq!(board.grant(&page("a"), run(5, None)), Err(Refusal::EarlierBlocks(1)));
    }

    #[test]
    fn second_tab_starts_nothing_twice() {
        let mut board = Board::default();
        let first = board.grant(&page("a"), run(0, None));
        assert_eq!(first, Ok(vec![Effect::ReplaceNodes(page("a"))]));
        assert_eq!(board.grant(&page("a"), Wish::Start), Ok(Vec::new()));
        assert_eq!(board.grant(&page("a"), run(0, None)), Err(Refusal::Busy));
        let order = Order::Block { index: 0, edit: Edit::default() };
        assert_eq!(board.note(News::Report(Report::Ready)), [Effect::Order(order)]);
    }

    #[test]
    fn page_never_uses_the_nodes_of_another() {
        let mut board = started();
        board.grant(&page("a"), run(5, Some(true))).unwrap();
        assert_eq!(board.grant(&page("b"), typed()), Err(Refusal::NotStarted));
        assert_eq!(board.grant(&page("b"), Wish::Start), Ok(vec![Effect::ReplaceNodes(page("b"))]));
        assert_eq!(board.note(News::Report(Report::Ready)), []);
    }

    #[test]
    fn other_page_asks_before_it_deletes_work() {
        for work in [edit(2), typed(), Wish::Shell] {
            let mut board = started();
            board.grant(&page("a"), work).unwrap();
            for wish in [Wish::Start, run(0, None)] {
                assert_eq!(board.grant(&page("b"), wish), Err(Refusal::WorkWouldBeLost));
            }
            assert!(board.is_ready("a"));

            board.grant(&page("b"), Wish::Reset).unwrap();
            assert!(board.grant(&page("c"), Wish::Start).is_ok());
        }
    }

    #[test]
    fn conflict_stops_the_blocks_that_wait() {
        let mut board = started();
        blocks_after(&mut board, run(0, None), Mark::Passed).unwrap();
        assert_eq!(blocks_after(&mut board, run(5, Some(true)), Mark::Conflict), Ok(vec![2]));
        assert_eq!(blocks_after(&mut board, run(5, None), Mark::Passed), Ok(vec![3, 4, 5]));
    }

    #[test]
    fn newest_outputs_outlive_the_nodes() {
        let mut board = started();
        for number in 0..=HISTORY_MAX {
            board.grant(&page("a"), typed()).unwrap();
            board.note(News::Report(Report::Printed(Job::Typed, Line::Output(number.to_string()))));
            board.note(News::Report(Report::Finished(Job::Typed, Verdict::new(Mark::Passed, ""))));
        }
        board.grant(&page("b"), Wish::Reset).unwrap();

        let mut seen = 0;
        let changes = board.changes(&mut seen);
        assert_eq!(changes["history"].as_array().unwrap().len(), HISTORY_MAX);
        assert_eq!(changes["history"][0][1]["lines"][0]["text"], "1");
        assert_eq!(board.changes(&mut seen)["history"], json!([]));
    }

    #[test]
    fn only_editable_blocks_take_the_readers_text() {
        let first = Order::Block { index: 0, edit: Edit::default() };
        assert_eq!(started().grant(&page("a"), edit(5)), Ok(vec![Effect::Order(first)]));
        assert_eq!(started().grant(&page("a"), edit(0)), Err(Refusal::NotEditable));
        for block in [1, 3, 4, usize::MAX] {
            assert_eq!(started().grant(&page("a"), edit(block)), Err(Refusal::NotInTheBook));
        }
    }

    #[test]
    fn tab_gets_only_the_entries_that_have_changed() {
        let mut board = started();
        blocks_after(&mut board, run(0, None), Mark::Passed).unwrap();
        let mut seen = 0;
        board.changes(&mut seen);
        board.grant(&page("a"), Wish::Type { nodes: Vec::new(), command: "ls".into() }).unwrap();
        board.note(News::WorkerEnded);
        let wanted = json!([["typed", {"state": "cancelled", "lines": [], "edited": null}]]);
        assert_eq!(board.changes(&mut seen)["entries"], wanted);
    }
}
