//! Reads and saves the files of a page on its nodes. `edits` decides which text they get.

use std::collections::BTreeMap;
use std::sync::PoisonError;

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lab::ui::counted;
use similar::TextDiff;

use super::power::States;
use super::{DIFFERENCE_LINES_MAX, Turn, Worker};
use crate::commands::tour::edits::{FileBlock, Versions};
use crate::commands::tour::mistakes;
use crate::commands::tour::protocol::{Mark, OpenedFile, Verdict};
use crate::document::block::WriteMode;
use crate::document::{Action, Block, Place};
use crate::render::tour::of_file;
use crate::run::RunState;
use crate::run::cluster::Cluster as _;

/// The size limit of a file that is edited or merged.
const FILE_BYTES_MAX: usize = 1 << 20;
/// A node may keep these in memory, where the engine cannot write.
const MEMORY_DIRECTORIES: [&str; 3] = ["/dev/", "/run/", "/tmp/"];

/// A file on a node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NodeFile {
    node: String,
    path: String,
}

impl Worker<'_> {
    /// The text files that a block replaces as a whole.
    pub(super) fn files_of(&self, block: &Block) -> Vec<NodeFile> {
        if let Action::File(file) = &block.action
            && let Some(path) = &file.to
            && file.saving == WriteMode::Whole
            && of_file(self.project, block).is_some()
        {
            let nodes = self.nodes_of(block).into_iter();
            return nodes.map(|node| NodeFile { node, path: path.clone() }).collect();
        }
        Vec::new()
    }

    pub(super) fn original(&self, block: &Block) -> String {
        self.cluster.localise(&of_file(self.project, block).unwrap_or_default())
    }

    /// The texts of the page's files on the nodes that run.
    pub(super) fn read_files(&self, states: &States) -> BTreeMap<NodeFile, String> {
        let mut texts = BTreeMap::new();
        for file in self.chapter.blocks.iter().flat_map(|block| self.files_of(block)) {
            if states.is_running(&file.node)
                && !texts.contains_key(&file)
                && let Ok(text) = self.read(&file, states)
            {
                texts.insert(file, text);
            }
        }
        texts
    }

    /// Notes that the book has made all changes since `before`.
    pub(super) fn follow_files(&self, before: &BTreeMap<NodeFile, String>) {
        for (file, after) in self.read_files(&self.states()) {
            let before = before.get(&file).map_or("", String::as_str);
            self.with_versions(&file, |versions| versions.follow(before, &after));
        }
    }

    /// The question for a block that would remove the cluster while it has an edited file.
    pub(super) fn ask_before_removal(&self, block: &Block, states: &States) -> Option<Verdict> {
        if block.place != Place::Host
            || !block.first_command().starts_with("cargo xtask cluster down")
        {
            return None;
        }
        for (file, text) in self.read_files(states) {
            if self.with_versions(&file, |versions| versions.is_edited(&text)) {
                let NodeFile { node, path } = file;
                let sentence = format!("Not run: it would delete your edits to {path} on {node}");
                return Some(Verdict::new(Mark::Conflict, sentence));
            }
        }
        None
    }

    /// `None` if the editor has to start with the book's text.
    pub(super) fn open_file(&self, index: usize) -> anyhow::Result<Option<OpenedFile>> {
        let block = self.chapter.blocks.get(index).context("the page has no such block")?;
        let Some(file) = self.files_of(block).into_iter().next() else { return Ok(None) };
        let base = self.read(&file, &self.states())?;
        let book = FileBlock { index, text: &self.original(block) };
        let text = self.with_versions(&file, |versions| versions.text_to_edit(book, &base));
        Ok(Some(OpenedFile { text, base }))
    }

    /// Saves the file of a block on all of its nodes. After a conflict, it saves it on none.
    pub(super) fn apply_file(&self, turn: &Turn, left: &mut RunState) -> anyhow::Result<Verdict> {
        let block = &self.chapter.blocks[turn.index];
        let book = FileBlock { index: turn.index, text: &self.original(block) };
        let edited = turn.edit.text.as_deref();
        let wanted = edited.unwrap_or(book.text);
        let states = self.states();
        let obstacle = states.obstacle(&self.nodes_of(block));

        let mut texts = BTreeMap::new();
        for file in self.files_of(block) {
            let is_reachable = states.is_running(&file.node)
                || (states.is_down(&file.node) && self.needs_no_shell(block, &file));
            ensure!(is_reachable, "Nothing was written: {}", obstacle.unwrap_or_default());
            let on_node = match self.read(&file, &states) {
                Ok(text) => text,
                Err(_) if turn.edit.overwrites => String::new(),
                Err(why) => return Ok(Verdict::new(Mark::Conflict, format!("{why:#}"))),
            };
            match self.with_versions(&file, |it| it.text_to_save(book, &turn.edit, &on_node)) {
                Some(text) => texts.insert(file, text),
                None => return Ok(conflict(&file, &on_node, wanted)),
            };
        }

        for (file, text) in &texts {
            self.write(turn, file, text, &states, left)?;
            self.with_versions(file, |versions| versions.note_saved(book, edited));
            // The runner fills in placeholders, and that is no edit.
            if let Ok(saved) = self.read(file, &states) {
                self.with_versions(file, |versions| versions.follow(text, &saved));
            }
        }

        let mut verdict = Verdict::new(Mark::Passed, format!("Saved on {}", block.place_name()));
        verdict.is_saved = true;
        if texts.values().any(|text| text != wanted) {
            verdict.sentence += ", together with your earlier edits";
        }
        if edited.is_some()
            && let Some(file) = texts.keys().find(|file| states.is_running(&file.node))
        {
            self.check_file(file, book.text, &mut verdict);
        }
        if let Some(obstacle) = obstacle {
            verdict.sentence += &format!(". Note that {obstacle}");
        }
        Ok(verdict)
    }

    /// Whether the engine alone can save the file, so that a reader can repair a stopped node.
    fn needs_no_shell(&self, block: &Block, file: &NodeFile) -> bool {
        matches!(&block.action, Action::File(it) if it.mode.is_none() && it.owner.is_none())
            && self.chapter.header.needs_toolkit()
            && !MEMORY_DIRECTORIES.iter().any(|directory| file.path.starts_with(directory))
    }

    fn write(
        &self,
        turn: &Turn,
        NodeFile { node, path }: &NodeFile,
        text: &str,
        states: &States,
        left: &mut RunState,
    ) -> anyhow::Result<()> {
        if states.is_down(node) {
            return self.cluster.upload(node, path, self.cluster.localise(text).as_bytes());
        }
        let mut block = self.chapter.blocks[turn.index].clone();
        block.place = Place::Nodes(vec![node.clone()]);
        if let Some(abort_reason) = self.execute(turn, &block, Some(text), left).abort_reason {
            let obstacle = self.settled_states().obstacle(&self.nodes_of(&block));
            bail!("The file may not be saved on {node}: {}", obstacle.unwrap_or(abort_reason));
        }
        Ok(())
    }

    /// A missing file is empty.
    fn read(&self, NodeFile { node, path }: &NodeFile, states: &States) -> anyhow::Result<String> {
        let mut bytes = Vec::new();
        if states.is_down(node) {
            bytes = self.cluster.lab().download(node, path)?.unwrap_or_default();
        } else if states.is_running(node) {
            let file = lab::quoted(path);
            let script = format!("[ ! -f {file} ] || head -c {FILE_BYTES_MAX} {file} | base64");
            let output = self.cluster.exec(node, &script, lab::STEP_LIMIT).ok();
            let decoded = output.and_then(|it| STANDARD.decode(it.lines.concat()).ok());
            bytes = decoded.with_context(|| format!("Cannot read {path} on {node}"))?;
        }
        ensure!(bytes.len() < FILE_BYTES_MAX, "{path} on {node} is too large to edit");
        String::from_utf8(bytes).ok().with_context(|| format!("{path} on {node} is no text file"))
    }

    /// Adds the mistakes in the node's copy of a file to its verdict.
    fn check_file(
        &self,
        NodeFile { node, path }: &NodeFile,
        original: &str,
        verdict: &mut Verdict,
    ) {
        if !self.chapter.header.needs_toolkit() {
            return;
        }
        match self.cluster.exec(node, &mistakes::script(path, original), lab::STEP_LIMIT) {
            Ok(output) => verdict.mistakes = mistakes::in_output(path, &output.lines),
            Err(_) => verdict.sentence += &format!(", but {node} could not check it"),
        }
        let errors = verdict.mistakes.iter().filter(|mistake| mistake.is_error).count();
        if errors > 0 {
            verdict.mark = Mark::Failed;
            verdict.sentence += &format!(", but it has {}", counted(errors, "mistake"));
        }
    }

    fn with_versions<T>(&self, file: &NodeFile, work: impl FnOnce(&mut Versions) -> T) -> T {
        let mut all = self.versions.lock().unwrap_or_else(PoisonError::into_inner);
        work(all.entry(file.clone()).or_default())
    }
}

fn conflict(NodeFile { node, path }: &NodeFile, on_node: &str, wanted: &str) -> Verdict {
    let sentence = format!(
        "Not applied, because it would replace your edits to {path} on {node}. To keep them, open \
         the file with Edit, and add the new lines yourself."
    );
    let difference = TextDiff::from_lines(on_node, wanted).unified_diff().to_string();
    let difference = difference.lines().take(DIFFERENCE_LINES_MAX).map(str::to_owned).collect();
    Verdict { difference, ..Verdict::new(Mark::Conflict, sentence) }
}
