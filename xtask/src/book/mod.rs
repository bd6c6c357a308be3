//! `cargo xtask book`: verifies, records and builds a book whose nodes may run the agent.
//!
//! The crate `chapters` does the work. The commands that need mdBook start `quorate-book`, so that
//! the toolkit's first build does not compile mdBook.

mod picture;
mod prose;
mod verbs;

use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use anyhow::Context as _;
use chapters::commands::accept::{self, Manner};
use chapters::commands::select::{self, Selection};
use chapters::commands::{build, check, convert, draft, list, shell};
use chapters::document::problem;
use chapters::project::{Overrides, Page, Project, examples};
use clap::Subcommand;
use lab::paths;
use lab::project::AGENT;

use crate::stress;

/// The documents outside the book that name commands.
const DOCUMENTS: [&str; 5] =
    ["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", "docs/design.md", "docs/performance.md"];

/// The arguments of `cargo xtask book`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Use the book in this directory, which must contain src/SUMMARY.md [default: quorate's own
    /// book]
    #[arg(long, global = true, value_name = "DIR")]
    book: Option<PathBuf>,
    /// Allow the chapters of another book to use systemd. Their commands could then take over this
    /// machine
    #[arg(long, global = true)]
    allow_systemd: bool,
    /// Allow the chapters of another book to set `net_admin = true`, which lets their nodes change
    /// their own network settings
    #[arg(long, global = true)]
    allow_net_admin: bool,
    #[command(flatten)]
    overrides: Overrides,
    #[command(flatten)]
    debian_image: lab::image::DebianImage,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Run the commands of each chapter on a new cluster and check their output
    #[command(visible_alias = "verify")]
    Check(Selection),
    /// Run the commands of each chapter and record their output as the expected output
    #[command(visible_alias = "bless")]
    Accept {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        manner: Manner,
    },
    /// Build the HTML pages from the chapters and their recorded output
    Build(build::Build),
    /// Build the pages and serve them to a browser on this machine
    Serve {
        #[command(flatten)]
        build: build::Build,
        /// Address to listen on
        #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:3000")]
        addr: String,
        /// Watch the chapters, and rerun the commands of each edited chapter from its first changed
        /// code block. If the chapter passes, save its output and update the page in the browser
        #[arg(long)]
        live: bool,
    },
    /// Preview the book while you write, and run each block when you save it (the same as `serve
    /// --live`)
    Write {
        /// Work on this Markdown file instead of a book
        page: Option<PathBuf>,
        #[command(flatten)]
        build: build::Build,
        /// Address to listen on
        #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:3000")]
        addr: String,
    },
    /// Propose the comments that make an existing Markdown file testable
    Draft(draft::Args),
    /// Rewrite chapters whose options stand in braces, and migrate their records
    Convert(convert::Args),
    /// Run a chapter or a Markdown file, and then open a shell on one of its nodes
    Shell(shell::Args),
    /// Read a book or Markdown files in a browser, and run their commands with a click
    Tour(viewer::tour::Args),
    /// List the code blocks of all chapters
    List {
        /// List the blocks of these Markdown files and directories, instead of a book
        #[arg(value_name = "PATH")]
        paths: Vec<PathBuf>,
        /// Print one line of JSON for each block
        #[arg(long)]
        json: bool,
    },
    /// Check that all commands and flags that quorate's documents mention exist
    Prose,
    /// Record the README's dashboard again, on a new cluster named `picture`. This needs Chromium
    Picture,
    /// Run as an mdBook preprocessor: read standard input, write standard output
    Preprocess {
        /// mdBook runs `preprocess supports html` to ask whether this preprocessor supports HTML
        /// output. Exit code 0 means yes
        #[arg(num_args = 0..=2, value_names = ["supports", "RENDERER"])]
        words: Vec<String>,
    },
}

/// Runs a command.
pub(crate) fn run(args: Args, program: &clap::Command) -> anyhow::Result<ExitCode> {
    args.debian_image.select();
    let open = |paths: &[PathBuf]| {
        let mut project = match args.book.as_deref() {
            book if !paths.is_empty() => select::open_pages(paths, book),
            book => book.map_or_else(Project::own, Project::at),
        }?;
        project.allows_systemd |= args.allow_systemd;
        project.allows_net_admin |= args.allow_net_admin;
        project.overrides = args.overrides.clone();
        anyhow::Ok(project)
    };

    match args.verb {
        Verb::Check(Selection { paths, options }) => {
            let project = open(&paths)?;
            let chosen = select::to_run(&project, &options)?;
            // Other books may describe programs whose commands and flags the toolkit does not know.
            if project.is_own() {
                check_prose(&chosen, &[], program)?;
                lab::accept_plain_processes(&options.chapter)?;
            }
            check::run(&project, &chosen, &options, options.chapter.is_empty())
        }
        Verb::Accept { selection, manner } => {
            let project = open(&selection.paths)?;
            // A chapter runs `chaos`, and must not record the messages of its build.
            if project.is_own() {
                stress::program()?;
            }
            accept::run(&project, &selection.options, manner)
        }
        Verb::Prose => {
            let pages = examples::with_book(&Project::own()?)?;
            check_prose(&pages, &DOCUMENTS, program)?;
            println!("the commands in {} pages exist", pages.len() + DOCUMENTS.len());
            Ok(ExitCode::SUCCESS)
        }
        Verb::Picture => picture::run(),
        Verb::List { paths, json } => list::run(open(&paths)?, json),
        Verb::Tour(tour) => viewer::tour::run(open(&tour.paths)?, &tour, args.allow_systemd),
        Verb::Shell(args) => shell::run(&open(&args.paths())?, &args),
        Verb::Convert(args) => convert::run(&args, &|| open(&[])),
        Verb::Draft(args) => draft::run(&open(&args.paths)?, &args),
        Verb::Build(_) | Verb::Serve { .. } | Verb::Write { .. } | Verb::Preprocess { .. } => {
            let mut command = Command::new(build_program()?);
            command.arg("--toolkit").arg(paths::program()?).args(std::env::args_os().skip(2));
            Err(command.exec()).context("cannot start quorate-book")
        }
    }
}

/// Compiles `quorate-book`, and returns its path.
///
/// # Errors
/// Fails if cargo is missing or exits with an error.
pub(crate) fn build_program() -> anyhow::Result<PathBuf> {
    // Without `--quiet`, cargo shows its progress, and says when it waits for another build.
    lab::cargo::build("quorate-book", &["--workspace"])
}

/// The commands and flags of `cargo xtask`, including those that `program` passes on.
fn toolkit_verbs(program: &clap::Command) -> anyhow::Result<verbs::Verbs> {
    let mut toolkit = verbs::Verbs::of_command(program);
    let mut passed_on = verbs::Verbs::of_completions("xtask", &stress::completions()?);
    for name in stress::VERBS {
        let verb = passed_on.below.remove(name);
        let verb = verb.with_context(|| format!("the completion script lacks `{name}`"))?;
        toolkit.below.insert(name.to_owned(), verb);
    }
    Ok(toolkit)
}

/// The commands and flags of the agent, from its completion script.
fn agent_verbs() -> anyhow::Result<verbs::Verbs> {
    let agent = verbs::Verbs::of_completions(AGENT, &lab::agent(&["completions", "bash"])?);
    anyhow::ensure!(!agent.is_empty(), "quorate's completion script has an unexpected format");
    Ok(agent)
}

/// Reports unknown commands and flags in the prose of the pages and of other documents.
fn check_prose(pages: &[Page], documents: &[&str], program: &clap::Command) -> anyhow::Result<()> {
    let programs = prose::Programs::new(toolkit_verbs(program)?, agent_verbs()?);
    let mut wrong: Vec<problem::Problem> =
        pages.iter().flat_map(|page| prose::check(&page.chapter, &programs)).collect();
    for path in documents {
        let text = std::fs::read_to_string(paths::root().join(path));
        let text = text.with_context(|| format!("cannot read {path}"))?;
        wrong.extend(prose::check_document(path, &text, &programs));
    }
    problem::refuse(&wrong)
}
