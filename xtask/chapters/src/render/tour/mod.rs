//! Renders a page for the tour, and says which of its blocks get a button.
//!
//! To follow `install.md` without the tour, run `cargo xtask cluster up --nodes 4 --os debian
//! --no-agents --packages openssh-server`, then the hidden setup steps of that page, and then
//! `cargo xtask cluster shell h4`.

pub(crate) mod prose;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;

use super::chapter::Sources;
use super::escape;
use crate::document::Role as StepRole;
use crate::document::{Action, Block, Chapter, Console, Making, Mode, Place, markup, source};
use crate::project::{Page, Project, as_word, checked, git, inputs, records};
use crate::render::{self};

/// A larger image is left out.
const IMAGE_BYTES_MAX: u64 = 4 << 20;

/// A rendered page. Its HTML is the book's, so the browser must not trust it.
#[derive(Serialize)]
pub struct Text {
    html: String,
    blocks: Vec<Part>,
    nodes: Vec<String>,
    /// Whether one of the blocks starts the nodes.
    starts_itself: bool,
    has_systemd: bool,
    /// Whether `cargo xtask cluster` can reach the nodes.
    has_toolkit: bool,
    /// Whether the blocks show recorded output, which the reader's own can replace.
    is_recorded: bool,
}

/// A block of a [`Text`].
#[derive(Serialize)]
struct Part {
    id: String,
    role: Role,
    html: String,
    /// The word on its button.
    verb: &'static str,
    /// The whole text of a file that the reader can edit.
    file: Option<String>,
    /// The commands, if the reader can edit them.
    commands: Option<String>,
}

pub(crate) fn of(project: &Project, all: &[Page], page: &Page) -> anyhow::Result<Text> {
    let chapter = &page.chapter;
    let is_recorded = chapter.is_recorded;
    let sources = Sources {
        record: &records::read_for(project, chapter)?,
        files: &inputs::files(project, chapter),
        stamp: None,
        checked: if is_recorded { None } else { checked::record(project, chapter) },
        replayed: render::replayed_recordings(project, all, chapter)?,
    };

    let mut blocks = Vec::new();
    for block in &chapter.blocks {
        let role = Role::of(chapter, block);
        let markdown = if block.hide {
            render::chapter::setup(block)
        } else if chapter.redraws(block) || matches!(block.action, Action::Event { .. }) {
            render::chapter::html(block, &sources)
        } else {
            as_written(chapter, block)
        };
        let verb = match &block.action {
            Action::File(_) => "Apply",
            Action::Console(Console { mode: Mode::Stop { .. }, .. }) => "Stop the command",
            _ => "Run",
        };
        let file = if role == Role::File { of_file(project, block) } else { None };
        let html = prose::html(&markdown, &|_| None);
        blocks.push(Part {
            id: block.label(),
            role,
            html,
            verb,
            file,
            commands: editable_commands(block),
        });
    }

    let markdown = prose::with_places(chapter);
    Ok(Text {
        html: prose::html(&markdown, &|address| image(project, page, address)),
        blocks,
        nodes: chapter.header.names.clone(),
        starts_itself: chapter.header.making == Making::Page,
        has_systemd: chapter.header.has_systemd(),
        has_toolkit: chapter.header.needs_toolkit(),
        is_recorded,
    })
}

fn file_of(project: &Project, page: &Page) -> String {
    if project.is_book() { project.page_path(&page.path) } else { page.path.clone() }
}

/// The text that a block saves in a file.
pub(crate) fn of_file(project: &Project, block: &Block) -> Option<String> {
    let Action::File(file) = &block.action else { return None };
    if file.is_inline {
        return Some(block.frame.body.join("\n") + "\n");
    }
    String::from_utf8(inputs::read_shown(project, &file.path).ok()?).ok()
}

/// The commands of a block, if the reader may change them. They must run in a shell on a node.
pub(crate) fn editable_commands(block: &Block) -> Option<String> {
    let console = block.console()?;
    if matches!(block.place, Place::Host | Place::Nowhere) || console.mode != Mode::Run {
        return None;
    }
    let mut commands = Vec::new();
    for step in &console.steps {
        match step.role {
            StepRole::Command => commands.push(step.command.as_str()),
            StepRole::Output => {}
            StepRole::Dialogue | StepRole::Typed => return None,
        }
    }
    Some(commands.join("\n"))
}

/// Renders a block that has no record.
fn as_written(chapter: &Chapter, block: &Block) -> String {
    let place = match &block.action {
        Action::NotRun(reason) if reason.is_empty() => "not run".to_owned(),
        Action::NotRun(reason) => format!("not run: {reason}"),
        Action::File(file) => {
            format!("{} {}", block.place_name(), file.to.as_deref().unwrap_or_default())
        }
        _ => block.place_name(),
    };

    // A fence that is divided among nodes is several blocks, so the frame has too many lines.
    let lines = &chapter.source.lines;
    let mut shown = Vec::new();
    for at in block.span.0..=block.span.1 {
        let line = lines[at].get(block.frame.prefix.len()..).unwrap_or_default();
        let is_mark = at == block.span.0 && markup::Part::comment(lines, at).is_some();
        if !is_mark && !line.trim_start().starts_with(&block.frame.mark) {
            shown.push(line);
        }
    }
    let mut text = shown.join("\n").trim_matches('\n').to_owned();
    if text.is_empty() {
        text = block.first_command();
    }
    render::chapter::pre("", &escape(&place), &block.language, &escape(&text))
}

/// An image of the book as a data URL, in which it can neither run scripts nor load anything.
fn image(project: &Project, page: &Page, address: &str) -> Option<String> {
    let extension = address.rsplit_once('.')?.1.to_ascii_lowercase();
    let format = match extension.as_str() {
        "svg" => "svg+xml",
        "jpg" => "jpeg",
        format @ ("png" | "jpeg" | "gif" | "webp") => format,
        _ => return None,
    };
    let file = project.root().join(source::beside(&file_of(project, page), address));
    if file.metadata().ok()?.len() > IMAGE_BYTES_MAX {
        return None;
    }
    let bytes = project.limit().read(&file).ok()?;
    Some(format!("data:image/{format};base64,{}", STANDARD.encode(bytes)))
}

/// What the tour does with a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Commands or an event, with a button.
    Commands,
    /// A file that the reader can edit and apply.
    File,
    /// Commands that run by themselves.
    HiddenCommands,
    /// A file that is copied by itself.
    HiddenFile,
    /// Only shown, like a picture.
    Shown,
}

impl Role {
    pub(crate) fn of(chapter: &Chapter, block: &Block) -> Role {
        let is_hidden = block.hide || block.span.0 >= chapter.own_lines();
        match &block.action {
            Action::Console(_) | Action::Event { .. } if is_hidden => Role::HiddenCommands,
            Action::Console(_) | Action::Event { .. } => Role::Commands,
            Action::File(file) if file.to.is_some() && is_hidden => Role::HiddenFile,
            Action::File(file) if file.to.is_some() => Role::File,
            _ => Role::Shown,
        }
    }

    /// Whether the reader starts such a block.
    pub fn has_button(self) -> bool {
        matches!(self, Role::Commands | Role::File)
    }
}

pub(crate) fn has_buttons(chapter: &Chapter) -> bool {
    chapter.blocks.iter().any(|block| Role::of(chapter, block).has_button())
}

/// The command that opens a chapter in the tour. `None` if it has nothing to run.
pub(crate) fn command(project: &Project, chapter: &Chapter) -> Option<String> {
    if !has_buttons(chapter) {
        return None;
    }
    let name = as_word(&chapter.name);
    if project.is_own() {
        return Some(format!("cargo xtask tour {name}"));
    }
    let header = &chapter.header;
    if header.needs_toolkit() {
        return Some(format!("cargo xtask book --book DIR tour --chapter {name}"));
    }

    // The reader stands at the top of the clone.
    let mut command = "quorate-book".to_owned();
    let folder = project.folder();
    let inside = git::checkout(project).and_then(|top| folder.strip_prefix(top).ok());
    if let Some(path) = inside.filter(|path| !path.is_empty()) {
        command.push_str(&format!(" --book {}", as_word(&path.to_string_lossy())));
    }
    command.push_str(&format!(" tour --chapter {name}"));
    if header.has_systemd() {
        command.push_str(" --allow-systemd");
    }
    if header.has_net_admin() {
        command.push_str(" --allow-net-admin");
    }
    Some(command)
}
