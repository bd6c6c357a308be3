//! Connects the rendered chapters to mdBook, as a project and as a preprocessor.

mod search;

use std::path::Path;
use std::process::ExitCode;

use anyhow::Context as _;
use chapters::commands::build;
use chapters::project::Project;
use chapters::project::limit::{Limit, check_downward};
use chapters::render::Texts;
use lab::paths::Exit;
use mdbook_driver::MDBook;
use mdbook_driver::builtin_preprocessors::LinkPreprocessor;
use mdbook_driver::config::Config;
use mdbook_preprocessor::book::{Book, BookItem};
use mdbook_preprocessor::{Preprocessor, PreprocessorContext};
use serde_json::Value;

const OTHER_VERSION: &str = "mdBook 0.5, which this command contains, rejects book.toml; to build \
                             a book for mdBook 0.4, run `mdbook build`";
const NO_INPUT: &str = "the input is not that of mdBook 0.4 or 0.5";

/// See [`chapters::commands::build::MdBook`].
pub(crate) fn build(project: &Project, texts: Option<Texts>, out: &Path) -> anyhow::Result<()> {
    let file = project.folder().join("book.toml");
    let mut config = if file.exists() {
        Config::from_disk(file).context(OTHER_VERSION)?
    } else {
        Config::default()
    };
    config.update_from_env()?;
    for (key, value) in
        chapters::render::repository::settings(project, |key| config.contains_key(key))
    {
        config.set(key, value)?;
    }
    config.build.build_dir = out.to_owned();
    config.build.create_missing = false;
    check_plugins(&config)?;
    check_paths(project, &config)?;
    let has_links = config.build.use_default_preprocessors
        || config.preprocessors::<serde_json::Value>()?.contains_key(LinkPreprocessor::NAME);
    let mut book = MDBook::load_with_config(project.folder(), config)?;
    if has_links {
        book.with_preprocessor(Links { limit: project.limit().clone() });
    }
    if let Some(texts) = texts {
        book.with_preprocessor(Recorded { texts });
    }
    book.build()?;

    let pages = book.build_dir_for("html");
    if pages.is_dir() {
        build::links::repair(&pages, source_of_index(&book).as_deref())?;
    }
    search::add_keys(&pages)
}

/// The first chapter, which mdBook copies to `index.html` unless another one has this path.
fn source_of_index(book: &MDBook) -> Option<String> {
    let mut paths = Vec::new();
    for item in book.iter() {
        if let BookItem::Chapter(chapter) = item
            && let Some(path) = &chapter.path
        {
            paths.push(path.to_string_lossy().trim_start_matches("./").to_owned());
        }
    }

    let is_index = |path: &String| path == "index.md" || path.eq_ignore_ascii_case("readme.md");
    if paths.iter().any(is_index) { None } else { paths.into_iter().next() }
}

/// Rejects the preprocessors and renderers that are programs on this machine.
fn check_plugins(config: &Config) -> anyhow::Result<()> {
    for (table, plugins, built_in) in [
        (
            "preprocessor",
            config.preprocessors::<serde_json::Value>()?,
            &["quorate", "links", "index"][..],
        ),
        ("output", config.outputs()?, &["html"]),
    ] {
        if let Some(name) = plugins.keys().find(|name| !built_in.contains(&name.as_str())) {
            let text = format!(
                "book.toml: [{table}.{}] could run a program on this machine; if you trust the \
                 book, set `command = \"quorate-book preprocess\"` in [preprocessor.quorate], and \
                 run `mdbook build`",
                name.escape_debug()
            );
            return Err(Exit::error(Exit::FAILED, text));
        }
    }
    Ok(())
}

/// Rejects a book for which mdBook would read outside the repository, or write outside the pages.
fn check_paths(project: &Project, config: &Config) -> anyhow::Result<()> {
    let (limit, folder) = (project.limit(), project.folder());
    let html = config.html_config().unwrap_or_default();
    limit.check_sources(&folder.join(&config.book.src))?;
    limit.check_tree(&html.theme_dir(&folder))?;
    for file in html.additional_css.iter().chain(&html.additional_js) {
        check_downward("book.toml", file)?;
        limit.check_tree(&folder.join(file))?;
    }
    // The path of a redirect starts at the pages' directory, and may end with a fragment.
    let redirects = html.redirect.keys().map(|key| format!("./{}", key.replace('#', "/")));
    let mut pages = redirects.chain(html.input_404.clone());
    pages.try_for_each(|page| check_downward("book.toml", Path::new(&page)))
}

/// mdBook's preprocessor for `{{#include}}`, limited to the files of the repository.
struct Links {
    limit: Limit,
}

impl Preprocessor for Links {
    fn name(&self) -> &str {
        LinkPreprocessor::NAME
    }

    fn run(&self, context: &PreprocessorContext, book: Book) -> anyhow::Result<Book> {
        let src = context.root.join(&context.config.book.src);
        for item in book.iter() {
            let BookItem::Chapter(chapter) = item else { continue };
            let Some(path) = &chapter.path else { continue };
            let folder = src.join(path.parent().unwrap_or(path));
            let checked = self.limit.check_includes(&chapter.content, &folder);
            checked.with_context(|| {
                chapter.source_path.as_ref().unwrap_or(path).display().to_string()
            })?;
        }
        LinkPreprocessor::new().run(context, book)
    }
}

/// Implements mdBook's protocol for preprocessors, so that the program `mdbook` builds the same
/// pages. With `supports`, mdBook only asks whether the preprocessor works with that renderer.
pub(crate) fn preprocess(supports: Option<&str>) -> anyhow::Result<ExitCode> {
    if let Some(renderer) = supports {
        return Ok(if renderer == "html" { ExitCode::SUCCESS } else { ExitCode::FAILURE });
    }

    // The types of mdBook 0.5 reject the input of 0.4, so all but the texts passes through as JSON.
    let [context, mut book]: [Value; 2] =
        serde_json::from_reader(std::io::stdin().lock()).context(NO_INPUT)?;
    let project = Project::at(Path::new(context["root"].as_str().context(NO_INPUT)?))?;
    let recorded = Recorded { texts: build::texts(&project, false)? };

    let list = if book.get("sections").is_some() { "sections" } else { "items" };
    recorded.replace_in(book.get_mut(list).context(NO_INPUT)?);
    serde_json::to_writer(std::io::stdout(), &book)?;
    Ok(ExitCode::SUCCESS)
}

/// A preprocessor that replaces the text of each page with its rendered text.
struct Recorded {
    texts: Texts,
}

impl Recorded {
    /// Replaces the texts in a list of mdBook's items, and below them.
    fn replace_in(&self, items: &mut Value) {
        for item in items.as_array_mut().into_iter().flatten() {
            let Some(chapter) = item.get_mut("Chapter") else { continue };
            let old = chapter["source_path"].as_str().zip(chapter["content"].as_str());
            if let Some(text) = old.map(|(path, old)| self.texts.render_page(path, old)) {
                chapter["content"] = text.into();
            }
            if let Some(below) = chapter.get_mut("sub_items") {
                self.replace_in(below);
            }
        }
    }
}

impl Preprocessor for Recorded {
    // `book.toml` configures an external preprocessor of this name, which this one replaces.
    fn name(&self) -> &str {
        "quorate"
    }

    fn run(&self, _context: &PreprocessorContext, mut book: Book) -> anyhow::Result<Book> {
        book.for_each_mut(|item| {
            let BookItem::Chapter(chapter) = item else { return };
            let path = chapter.source_path.as_ref().map(|path| path.to_string_lossy());
            if let Some(path) = path {
                chapter.content = self.texts.render_page(&path, &chapter.content);
            }
        });
        Ok(book)
    }
}
