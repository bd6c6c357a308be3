//! Turns a command line into the pages that it means.

use std::path::{Path, PathBuf};

use super::{parallel, report};
use crate::document::{Problem, problem};
use crate::project::{Page, Project, documents, examples, page_files, records};
use lab::paths::Exit;

/// Which chapters to run, and how to report the results.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Options {
    /// Run only this chapter or example; may be given several times
    #[arg(long, value_name = "NAME")]
    pub chapter: Vec<String>,
    /// Do not run this chapter or example; may be given several times
    #[arg(long, value_name = "NAME")]
    pub skip: Vec<String>,
    /// Run a chapter or example up to and including this code block. `list` shows the IDs of
    /// the blocks
    #[arg(long, value_name = "ID")]
    pub block: Option<String>,
    /// Start checking the output at this code block. Earlier blocks run too, but their output is
    /// not checked
    #[arg(long, value_name = "ID")]
    pub from_block: Option<String>,
    /// Continue even if a command prints unexpected output, or a chapter or example cannot run
    #[arg(long)]
    pub keep_going: bool,
    /// At the end, run each failed chapter or example once more, on its own. Only this second
    /// result counts
    #[arg(long)]
    pub again: bool,
    /// Run the selected chapters or examples N times
    #[arg(long, value_name = "N", default_value_t = 1,
        value_parser = clap::value_parser!(u32).range(1..))]
    pub repeat: u32,
    /// Run everything, even chapters and examples that have passed and are unchanged
    #[arg(long)]
    pub no_cache: bool,
    /// Update Debian's packages on the nodes first. Without this flag, the nodes keep the versions
    /// that the first run installed
    #[arg(long)]
    pub update: bool,
    /// How many chapters or examples to run at the same time
    #[arg(long, value_name = "N", default_value_t = parallel::JOBS,
        value_parser = clap::value_parser!(u8).range(1..=8))]
    pub jobs: u8,
    /// Write the results as JUnit XML
    #[arg(long, value_name = "FILE")]
    pub junit: Option<PathBuf>,
    /// Print the results as JSON
    #[arg(long)]
    pub json: bool,
    /// Whether to show the text, the files, the commands and their output while a page runs.
    #[arg(skip)]
    pub narrates: bool,
}

/// The arguments of `check` and `accept`.
#[derive(Clone, Debug, clap::Args)]
pub struct Selection {
    /// Run these Markdown files, or all files in these directories, instead of a book
    #[arg(value_name = "PATH", conflicts_with_all = ["chapter", "skip"])]
    pub paths: Vec<PathBuf>,
    /// The flags.
    #[command(flatten)]
    pub options: Options,
}

/// Opens these Markdown files and directories as pages. `book` is the flag that excludes them.
pub fn open_pages(paths: &[PathBuf], book: Option<&Path>) -> anyhow::Result<Project> {
    if book.is_some() {
        return Err(Exit::error(Exit::USAGE, "name either pages or a --book, not both"));
    }
    let (files, left_out) = page_files::find(paths)?;
    left_out.iter().for_each(|why| eprintln!("left out: {why}"));
    Project::of_pages(paths, files)
}

/// All pages of the project, and then the examples outside it that have one of these names.
pub fn pages(project: &Project, names: &[String]) -> anyhow::Result<Vec<Page>> {
    let (mut pages, problems) = documents::read(project)?;
    problems.iter().for_each(|it| report::annotate(project, "error", &it.at, &it.to_string()));
    problem::refuse(&problems)?;

    for name in examples::outside_book(project)?.iter().filter(|name| names.contains(name)) {
        pages.push(examples::load(project, name)?);
    }
    Ok(pages)
}

/// Reads all pages of a project, and returns those that `check` or `accept` should run.
pub fn to_run(project: &Project, options: &Options) -> anyhow::Result<Vec<Page>> {
    let all = pages(project, &options.chapter)?;
    let chosen = chosen(&all, options)?;
    if project.is_book() {
        check_scopes(project, &all)?;
    }
    Ok(chosen)
}

/// Reports the rules whose `scope` names no chapter or block.
fn check_scopes(project: &Project, pages: &[Page]) -> anyhow::Result<()> {
    let rules = records::rules(project)?;
    let mut outside_book = Vec::new();
    for name in examples::outside_book(project)? {
        outside_book.push(examples::load(project, &name)?);
    }

    let pages = pages.iter().chain(&outside_book);
    let ids = pages.clone().flat_map(|page| &page.chapter.blocks).filter_map(|it| it.id.as_deref());
    let known: Vec<&str> = pages.map(|page| page.chapter.name.as_str()).chain(ids).collect();
    let text = records::rules_text(project)?.unwrap_or_default();
    let unknown = |(_, scope): (&str, &str)| {
        let line = text.lines().position(|line| line.contains("scope") && line.contains(scope));
        let file = project.inside("redactions.toml").into();
        Problem::unknown(problem::At { file, line: line.unwrap_or(0) + 1 }, "scope", scope, &known)
    };
    let wrong = rules.scoped().filter(|(_, scope)| !known.contains(scope));
    problem::refuse(&wrong.map(unknown).collect::<Vec<_>>())
}

/// Selects the pages to run according to the options. Unknown names are errors.
pub fn chosen(pages: &[Page], options: &Options) -> anyhow::Result<Vec<Page>> {
    let names: Vec<&str> = pages.iter().map(|page| page.chapter.name.as_str()).collect();
    for name in options.chapter.iter().chain(&options.skip) {
        if !names.contains(&name.as_str()) {
            return Err(unknown("chapter", name, &names));
        }
    }
    let has = |page: &Page, id: &str| {
        page.chapter.blocks.iter().any(|block| block.id.as_deref() == Some(id))
    };
    let named = || [&options.from_block, &options.block].into_iter().flatten();
    if let Some(id) = named().find(|id| !pages.iter().any(|page| has(page, id))) {
        let blocks = pages.iter().flat_map(|page| &page.chapter.blocks);
        let ids: Vec<&str> = blocks.filter_map(|block| block.id.as_deref()).collect();
        return Err(unknown("block", id, &ids));
    }
    let wanted = |page: &&Page| {
        let chapter = options.chapter.is_empty() || options.chapter.contains(&page.chapter.name);
        chapter && !options.skip.contains(&page.chapter.name) && named().all(|id| has(page, id))
    };
    let chosen: Vec<Page> = pages.iter().filter(wanted).cloned().collect();
    let home = |id| Some((id, &pages.iter().find(|page| has(page, id))?.chapter.name));
    match named().next().and_then(|id| home(id)) {
        Some((id, chapter)) if chosen.is_empty() => Err(Exit::error(
            Exit::ABSENT,
            format!("block {id} is in chapter {chapter}, which the other options exclude"),
        )),
        _ => Ok(chosen),
    }
}

fn unknown(what: &str, name: &str, known: &[&str]) -> anyhow::Error {
    let hint = problem::nearest(name, known).map_or_else(
        || format!("choose from {}", known.join(", ")),
        |n| format!("did you mean {n}?"),
    );
    Exit::error(Exit::ABSENT, format!("no {what} {name}; {hint}"))
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::document::Chapter;
    use crate::document::tests::chapter;

    fn page(name: &str) -> Page {
        let text = format!("@run id={name}-block\n```console\n$ one\n1\n```\n");
        let chapter = Chapter { name: name.to_owned(), ..chapter(&text).unwrap() };
        Page { path: format!("{name}.md"), chapter }
    }

    #[test]
    fn skipped_chapter_must_exist_and_is_not_chosen() {
        let without = |name: &str| {
            let options = Options { skip: vec![name.to_owned()], ..Options::default() };
            let pages = chosen(&[page("a"), page("b")], &options).ok()?;
            Some(pages.into_iter().map(|page| page.path).collect::<Vec<_>>())
        };
        assert_eq!(without("a"), Some(vec!["b.md".to_owned()]));
        assert_eq!(without("c"), None);
    }

    #[test]
    fn block_of_another_chapter_is_an_error() {
        let choose = |chapter: &[&str], from_block: Option<&str>| {
            let options = Options {
                chapter: chapter.iter().map(|&name| name.to_owned()).collect(),
                from_block: from_block.map(Into::into),
                block: Some("b-block".into()),
                ..Options::default()
            };
            let chosen = chosen(&[page("a"), page("b")], &options);
            chosen.map(|pages| pages.len()).map_err(|error| error.to_string())
        };
        assert_eq!(choose(&["b"], None), Ok(1));
        let expected = "block b-block is in chapter b, which the other options exclude";
        assert_eq!(choose(&["a"], None), Err(expected.into()));
        assert!(choose(&[], Some("a-block")).is_err());
    }

    #[test]
    fn pages_with_one_name_have_their_own_logs() {
        let project = open_pages(&["src".into()], None).unwrap();
        assert_ne!(project.logs("a/b.md"), project.logs("a-b.md"));
    }
}
