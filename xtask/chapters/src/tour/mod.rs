//! The book's side of the tour. The crate `viewer` has the server and the page.
//!
//! A [`Book`] has the texts that the browser shows. The nodes of a page belong to a process of
//! their own, the [`worker`], which runs what the server orders.

mod mistakes;
mod prose;
pub mod protocol;
mod text;
mod transcript;
pub mod worker;

use serde::Serialize;

pub use self::text::Text;
use crate::chapter::block::{Action, Block, Chapter};
use crate::chapter::digest;
use crate::library::{Library, Page};
use crate::verify::{self, Options};

/// Tells a reader why the nodes of a page take none of their text.
pub const NEEDS_ALLOW_SYSTEMD: &str = "These nodes run systemd, so a command in them could \
    control your machine. To edit files and type commands here, start the tour with \
    --allow-systemd.";

/// The pages of a book, as they were when the tour started.
pub struct Book {
    library: Library,
    pages: Vec<Page>,
}

/// A line in the table of contents.
#[derive(Serialize)]
pub struct Listed {
    path: String,
    title: String,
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
    fn of(chapter: &Chapter, block: &Block) -> Role {
        let is_hidden = block.hide || block.span.0 >= own_lines(chapter);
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

/// What the server must know to run the blocks of a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outline {
    /// The page, as [`Book::text`] takes it.
    pub path: String,
    /// Lets the worker notice that it has read another version of the page.
    pub digest: String,
    /// The role of each block.
    pub roles: Vec<Role>,
}

impl Book {
    /// Reads all pages.
    pub fn open(library: Library) -> anyhow::Result<Book> {
        let pages = library.pages()?;
        anyhow::ensure!(!pages.is_empty(), "there is no page to show");
        Ok(Book { library, pages })
    }

    /// The path of the chapter with this name. The error suggests a similar name.
    pub fn path_of(&self, chapter: &str) -> anyhow::Result<String> {
        if self.page(chapter).is_some() {
            return Ok(chapter.to_owned());
        }
        let options = Options { chapter: vec![chapter.to_owned()], ..Options::default() };
        Ok(verify::chosen(&self.pages, &options)?.remove(0).path)
    }

    /// All pages, in the order of the book.
    pub fn contents(&self) -> Vec<Listed> {
        let listed = |page: &Page| Listed {
            path: page.path.clone(),
            title: prose::title(&text::lines(&self.library, page)).unwrap_or(page.path.clone()),
        };
        self.pages.iter().map(listed).collect()
    }

    /// Renders a page. `None` if the book has no such page.
    pub fn text(&self, path: &str) -> Option<anyhow::Result<Text>> {
        Some(text::of(&self.library, &self.pages, self.page(path)?))
    }

    /// `None` if the book has no such page, or if the page has nothing to run.
    pub fn outline(&self, path: &str) -> Option<Outline> {
        let chapter = &self.page(path)?.chapter;
        if !has_buttons(chapter) {
            return None;
        }
        let roles = Vec::from_iter(chapter.blocks.iter().map(|block| Role::of(chapter, block)));
        Some(Outline { path: path.to_owned(), digest: digest(&chapter.source.lines), roles })
    }

    fn page(&self, path: &str) -> Option<&Page> {
        self.pages.iter().find(|page| page.path == path)
    }
}

fn has_buttons(chapter: &Chapter) -> bool {
    chapter.blocks.iter().any(|block| Role::of(chapter, block).has_button())
}

/// The command that opens a chapter in the tour. `None` if it has nothing to run.
pub(crate) fn command(library: &Library, chapter: &Chapter) -> Option<String> {
    if !has_buttons(chapter) {
        return None;
    }
    let name = &chapter.name;
    Some(if library.is_own() {
        format!("cargo xtask tour {name}")
    } else if chapter.header.needs_toolkit() {
        format!("cargo xtask book --book DIR tour --chapter {name}")
    } else {
        format!("quorate-book tour --chapter {name}")
    })
}

/// How many lines of the source are the page's own. The pages that run before it follow them.
fn own_lines(chapter: &Chapter) -> usize {
    let origins = &chapter.source.origins;
    if !chapter.header.dialect.has_marks {
        return origins.len();
    }
    origins.partition_point(|at| at.file == origins[0].file)
}
