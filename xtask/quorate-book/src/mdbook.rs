//! Connects the rendered chapters to mdBook, as a library and as a preprocessor.

use std::path::Path;
use std::process::ExitCode;

use anyhow::Context as _;
use chapters::build::Texts;
use chapters::library::Library;
use chapters::limit::{Limit, check_downward};
use chapters::pages;
use lab::paths::Exit;
use mdbook_driver::MDBook;
use mdbook_driver::builtin_preprocessors::LinkPreprocessor;
use mdbook_driver::config::Config;
use mdbook_preprocessor::book::{Book, BookItem};
use mdbook_preprocessor::{Preprocessor, PreprocessorContext};

/// See [`chapters::build::MdBook`].
pub(crate) fn build(library: &Library, texts: Option<Texts>, out: &Path) -> anyhow::Result<()> {
    let file = library.folder().join("book.toml");
    let mut config = if file.exists() { Config::from_disk(file)? } else { Config::default() };
    config.update_from_env()?;
    for (key, value) in chapters::repository::settings(library, |key| config.contains_key(key)) {
        config.set(key, value)?;
    }
    config.build.build_dir = out.to_owned();
    config.build.create_missing = false;
    if !library.allows_plugins() {
        check_plugins(&config)?;
    }
    check_paths(library, &config)?;
    let has_links = config.build.use_default_preprocessors
        || config.preprocessors::<serde_json::Value>()?.contains_key(LinkPreprocessor::NAME);
    let mut book = MDBook::load_with_config(library.folder(), config)?;
    if has_links {
        book.with_preprocessor(Links { limit: library.limit().clone() });
    }
    if let Some(texts) = texts {
        book.with_preprocessor(Recorded { texts });
    }
    book.build()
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
fn check_paths(library: &Library, config: &Config) -> anyhow::Result<()> {
    let (limit, folder) = (library.limit(), library.folder());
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
    let (context, book) = mdbook_preprocessor::parse_input(std::io::stdin())?;
    let texts = pages::render_all(&Library::at(&context.root)?, false)?;
    serde_json::to_writer(std::io::stdout(), &Recorded { texts }.run(&context, book)?)?;
    Ok(ExitCode::SUCCESS)
}

/// A preprocessor that replaces the text of each page with its rendered text.
struct Recorded {
    texts: Texts,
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
            if let Some(text) = path.and_then(|path| self.texts.get(path.as_ref())) {
                chapter.content.clone_from(text);
            }
        });
        Ok(book)
    }
}
