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

use crate::source::ProgramSource;

/// The files of a new book, as path and text.
const FILES: [(&str, &str); 5] = [
    ("book.toml", include_str!("../template/book.toml")),
    ("src/SUMMARY.md", include_str!("../template/src/SUMMARY.md")),
    ("src/first.md", include_str!("../template/src/first.md")),
    (WORKFLOW, include_str!("../template/publish.yml")),
    (WEEKLY_WORKFLOW, include_str!("../template/publish-weekly.yml")),
];

/// How the workflow names the action, until its repository is known.
const ACTION: &str = "OWNER/quorate@COMMIT";
const WORKFLOW: &str = "publish.yml";
const WEEKLY_WORKFLOW: &str = "publish-weekly.yml";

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
    let source = ProgramSource::find();
    let action = source.as_ref().and_then(ProgramSource::action);
    for (path, text) in FILES {
        let text = text.replace("BOOK_DIRECTORY", &Path::new(".").join(inside).to_string_lossy());
        let text = text.replace(ACTION, action.as_deref().unwrap_or(ACTION));
        fs::write(full.join(path), text).with_context(|| format!("cannot write {path}"))?;
    }
    let ui = Ui::new(false, false);
    ui.line("made", &FILES.map(|(path, _)| path).join(", "));
    let both = format!("{WORKFLOW} and {WEEKLY_WORKFLOW}");
    ui.line("publish", &format!("move {both} to .github/workflows/ in your repository"));
    if action.is_none() {
        let why = match source {
            Some(ProgramSource { address, .. }) => format!("{address} is not on GitHub"),
            None => "the source of this program is unknown".to_owned(),
        };
        let next = format!("replace {ACTION} with a public clone of quorate, and its commit");
        ui.line("", &format!("{why}; in {WORKFLOW}, {next}"));
    }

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
    ui.line("next", &format!("cd {shown} && quorate-book write"));
    Ok(code)
}
