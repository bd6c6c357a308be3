//! Implements `new`: creates a book with one chapter, and runs it.

use std::fs;
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context as _;
use chapters::commands::accept::{self, Manner};
use chapters::commands::select::Options;
use chapters::project::Project;
use lab::paths::Exit;
use lab::ui::Ui;

/// The files of a new book, as path and text.
const FILES: [(&str, &str); 4] = [
    ("book.toml", include_str!("../template/book.toml")),
    ("src/SUMMARY.md", include_str!("../template/src/SUMMARY.md")),
    ("src/first.md", include_str!("../template/src/first.md")),
    (WORKFLOW, include_str!("../template/publish.yml")),
];

const WORKFLOW: &str = "publish.yml";

/// In the workflow, this text stands for the address of quorate's repository.
const REPOSITORY: &str = "ADDRESS_OF_QUORATE";

/// Runs the command.
pub(crate) fn run(directory: &Path) -> anyhow::Result<ExitCode> {
    let shown = directory.display();
    if let Some((taken, _)) = FILES.iter().find(|(path, _)| directory.join(path).exists()) {
        let text = format!("{shown} has {taken} already; choose another directory");
        return Err(Exit::error(Exit::CONFLICT, text));
    }
    fs::create_dir_all(directory.join("src")).with_context(|| format!("cannot create {shown}"))?;
    let full = fs::canonicalize(directory)?;
    let repository = full.ancestors().find(|folder| folder.join(".git").exists());
    let inside = repository.and_then(|root| full.strip_prefix(root).ok()).unwrap_or(Path::new(""));
    for (path, text) in FILES {
        let text = text.replace("BOOK_DIRECTORY", &Path::new(".").join(inside).to_string_lossy());
        let text = text.replace("VERSION_OF_QUORATE", concat!("v", env!("CARGO_PKG_VERSION")));
        let text = match env!("CARGO_PKG_REPOSITORY") {
            "" => text,
            address => text.replace(REPOSITORY, address),
        };
        fs::write(full.join(path), text).with_context(|| format!("cannot write {path}"))?;
    }
    let ui = Ui::new(false, false);
    ui.line("made", &FILES.map(|(path, _)| path).join(", "));
    let options = Options { jobs: 1, ..Options::default() };
    let recorded = accept::run(
        &Project::at(directory)?,
        &options,
        Manner { yes: true, fresh: false, hidden: false },
    );
    let code = recorded.with_context(|| {
        format!(
            "the book is there, but its chapter has not run; later, run `quorate-book accept` in \
             {shown}"
        )
    })?;
    ui.line("publish", &format!("move {WORKFLOW} to .github/workflows/ in your repository"));
    let workflow = fs::read_to_string(full.join(WORKFLOW))?;
    if let Some(index) = workflow.lines().position(|line| line.contains(REPOSITORY)) {
        let text = format!(
            "in its line {}, replace {REPOSITORY} with the address of quorate's repository",
            index + 1
        );
        ui.line("", &text);
    }
    ui.line("next", &format!("cd {shown} && quorate-book write"));
    Ok(code)
}
