//! `cargo xtask book`: verifies, records and builds the book.
//!
//! A chapter is Markdown with code blocks. Each block says where its commands run. The `chapter`
//! module reads the blocks, and the `runner` module runs them on a new cluster. The `records`
//! module compares and saves their output, and the `pages` module renders the saved output.
//! Building a book never runs a command.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Subcommand;
use library::Library;

use self::chapter::block::Action;
use self::verify::Options;

mod build;
mod chapter;
mod checks;
pub(crate) mod library;
mod output;
#[cfg_attr(
    not(any(feature = "book", test)),
    expect(dead_code, reason = "pages are made with mdBook only")
)]
mod pages;
mod problem;
mod progress;
mod provenance;
mod records;
mod runner;
mod serve;
pub(crate) mod verify;

pub(crate) use self::build::build_toolkit;

/// The arguments of `cargo xtask book`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Use the book in this directory, which must contain src/SUMMARY.md [default: quorate's own
    /// book]
    #[arg(long, global = true, value_name = "DIR")]
    book: Option<PathBuf>,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Run the commands of each chapter on a new cluster and check their output
    Verify(Options),
    /// Run the commands of each chapter and record their output as the expected output
    Bless {
        #[command(flatten)]
        options: Options,
        /// Accept the new output without asking for confirmation
        #[arg(long)]
        yes: bool,
        /// Record all output again, even if it still matches. This also updates the times and IDs
        /// that the pages show
        #[arg(long)]
        fresh: bool,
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
    /// List the code blocks of all chapters
    List {
        /// Print one line of JSON for each block
        #[arg(long)]
        json: bool,
    },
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
    let library = match &args.book {
        Some(folder) => Library::at(folder)?,
        None => Library::own(),
    };
    match args.verb {
        Verb::Verify(options) => {
            let pages = library.pages()?;
            let full = options.chapter.is_empty();
            let chosen = verify::chosen(&pages, &options)?;
            // Check the prose only if this is quorate's own book. Other books may describe programs
            // whose commands and flags xtask does not know.
            if library.is_own() {
                prose(&chosen, program)?;
            }
            verify::verify(&library, &chosen, &options, full)
        }
        Verb::Bless { options, yes, fresh } => {
            let chosen = verify::chosen(&library.pages()?, &options)?;
            let manner = verify::Manner { yes, fresh };
            verify::bless(&library, &chosen, &|| library.pages(), &options, manner)
        }
        Verb::Build(args) => build::run(&library, &args),
        Verb::Serve { build, addr, live: true } => serve::live::run(&library, &build, &addr),
        Verb::Serve { build, addr, live: false } => {
            let code = build::run(&library, &build)?;
            if code == ExitCode::SUCCESS {
                let (listener, folder) = (serve::listen(&addr)?, build.folder(&library)?);
                serve::run(&listener, &folder, &serve::News::default());
            }
            Ok(code)
        }
        Verb::List { json } => list(&library, json),
        Verb::Preprocess { words } => build::preprocess(words.get(1).map(String::as_str)),
    }
}

/// Reports unknown commands and flags in the prose of the pages.
fn prose(pages: &[library::Page], program: &clap::Command) -> anyhow::Result<()> {
    let agent = checks::verbs::Verbs::of_completions(&runner::stage::completions()?);
    if agent.is_empty() {
        anyhow::bail!("quorate's completion script has an unexpected format");
    }
    let programs = checks::prose::Programs::new(checks::verbs::Verbs::of_command(program), agent);
    let wrong: Vec<problem::Problem> =
        pages.iter().flat_map(|page| checks::prose::check(&page.chapter, &programs)).collect();
    problem::refuse(&wrong)
}

/// Lists all blocks: chapter, name, place, action, last duration and requirements.
fn list(library: &Library, json: bool) -> anyhow::Result<ExitCode> {
    // The durations come from the last full run.
    let stamp = provenance::last(library);
    for page in library.pages()? {
        let needs = page.chapter.header.needs.iter().map(|need| need.name());
        let needs: Vec<&str> = needs.collect();
        for block in &page.chapter.blocks {
            let what = match &block.action {
                Action::NotRun(_) => "not run",
                _ if block.hide => "hidden",
                Action::Console(console) if console.eventually.is_some() => "eventually",
                Action::Console(_) => "console",
                Action::File(_) => "file",
                Action::Topology { .. } | Action::Timeline { .. } => "picture",
                Action::Made { .. } => "made",
                Action::Provenance => "provenance",
            };
            let (chapter, label, place) = (&page.chapter.name, block.label(), block.place_name());
            let took = stamp.as_ref().and_then(|stamp| stamp.elapsed.get(&label));
            if json {
                let line = serde_json::json!({"chapter": chapter, "block": label, "node": place,
                    "what": what, "file": &*block.at.file, "line": block.at.line, "needs": needs,
                    "seconds": took});
                println!("{line}");
            } else {
                let took = took.map_or_else(|| "-".to_owned(), |took| format!("{took:.1} s"));
                let needs = needs.join(",");
                let line = format!("{label:<32} {place:<10} {what:<11} {took:>7}  {}", block.at);
                println!("{chapter:<20} {line} {needs}");
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}
