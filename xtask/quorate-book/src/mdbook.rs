//! Connects the rendered chapters to mdBook, as a library and as a preprocessor.

use std::path::Path;
use std::process::ExitCode;

use chapters::build::Texts;
use chapters::library::Library;
use chapters::pages;
use mdbook_driver::MDBook;
use mdbook_preprocessor::book::{Book, BookItem};
use mdbook_preprocessor::{Preprocessor, PreprocessorContext};

/// See [`chapters::build::MdBook`].
pub(crate) fn build(library: &Library, texts: Option<Texts>, out: &Path) -> anyhow::Result<()> {
    let mut book = MDBook::load(library.folder())?;
    book.config.build.build_dir = out.to_owned();
    if let Some(texts) = texts {
        book.with_preprocessor(Recorded { texts });
    }
    book.build()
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
