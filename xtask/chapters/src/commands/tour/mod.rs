//! The book's side of the tour. The crate `viewer` has the server and the page.
//!
//! A [`Book`] has the texts that the browser shows. The nodes of a page belong to a process of
//! their own, the [`worker`], which runs what the server orders.

mod edits;
mod mistakes;
pub mod protocol;
mod toolkit;
mod transcript;
pub mod worker;

use std::collections::BTreeMap;

use serde::Serialize;

use super::select::{self, Options};
use crate::document::digest;
use crate::project::{Page, Project, documents};
use crate::render::tour::{self, prose};
pub use crate::render::tour::{Role, Text};

/// Tells a reader why the nodes of a page take none of their text.
pub const NEEDS_ALLOW_SYSTEMD: &str = "These nodes run systemd, so a command in them could \
    control your machine. To edit files and type commands here, start the tour with \
    --allow-systemd.";

/// The pages of a book, as they were when the tour started.
pub struct Book {
    project: Project,
    pages: Vec<Page>,
}

/// A line in the table of contents.
#[derive(Serialize)]
pub struct Listed {
    path: String,
    title: String,
    /// The title of the part of the book that has the page.
    part: Option<String>,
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
    /// The positions of the blocks whose commands the reader may change.
    pub editable_commands: Vec<usize>,
}

impl Book {
    /// Reads all pages.
    pub fn open(project: Project) -> anyhow::Result<Book> {
        let pages = documents::all(&project)?;
        anyhow::ensure!(!pages.is_empty(), "there is no page to show");
        Ok(Book { project, pages })
    }

    /// The name in the header of the tour.
    pub fn product(&self) -> &'static str {
        if self.project.is_own() { "quorate" } else { "quorate-book" }
    }

    /// The path of the chapter with this name. The error suggests a similar name.
    pub fn path_of(&self, chapter: &str) -> anyhow::Result<String> {
        if self.page(chapter).is_some() {
            return Ok(chapter.to_owned());
        }
        let options = Options { chapter: vec![chapter.to_owned()], ..Options::default() };
        Ok(select::chosen(&self.pages, &options)?.remove(0).path)
    }

    /// All pages, in the order of the book.
    pub fn contents(&self) -> Vec<Listed> {
        let mut parts = BTreeMap::new();
        if self.project.is_book() {
            let summary = self.project.read(&self.project.page_path("SUMMARY.md"));
            parts = prose::parts(&summary.unwrap_or_default());
        }
        let listed = |page: &Page| Listed {
            path: page.path.clone(),
            part: parts.get(&page.path).cloned(),
            title: prose::title(&page.chapter.prose()).unwrap_or(page.path.clone()),
        };
        self.pages.iter().map(listed).collect()
    }

    /// Renders a page. `None` if the book has no such page.
    pub fn text(&self, path: &str) -> Option<anyhow::Result<Text>> {
        Some(tour::of(&self.project, &self.pages, self.page(path)?))
    }

    /// `None` if the book has no such page, or if the page has nothing to run.
    pub fn outline(&self, path: &str) -> Option<Outline> {
        let chapter = &self.page(path)?.chapter;
        if !tour::has_buttons(chapter) {
            return None;
        }
        let roles = Vec::from_iter(chapter.blocks.iter().map(|block| Role::of(chapter, block)));
        let is_editable = |at: &usize| tour::editable_commands(&chapter.blocks[*at]).is_some();
        let editable_commands = (0..roles.len()).filter(is_editable).collect();
        Some(Outline {
            path: path.to_owned(),
            digest: digest(&chapter.source.lines),
            roles,
            editable_commands,
        })
    }

    fn page(&self, path: &str) -> Option<&Page> {
        self.pages.iter().find(|page| page.path == path)
    }
}
