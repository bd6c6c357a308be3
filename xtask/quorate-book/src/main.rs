//! `quorate-book` runs the commands of a tutorial on several machines, and builds its pages.
//!
//! The crate `chapters` does the work. This program adds the command line, mdBook and a preview
//! server. `cargo xtask book` starts it too, for the commands that need mdBook.

#[macro_use]
extern crate lab;

mod mdbook;
mod new;
mod serve;
mod site;
mod source;

use std::path::PathBuf;
use std::process::ExitCode;

use chapters::commands::accept::{self, Manner};
use chapters::commands::build::{self, Build};
use chapters::commands::select::{self, Selection};
use chapters::commands::{check, convert, draft, list, shell, write};
use chapters::project::{Overrides, Project, documents};
use clap::{Parser, Subcommand};
use lab::paths::{self, Exit};
use lab::surroundings::{self, Surroundings};

use self::serve::Server;

/// Test a tutorial: run its commands on several machines, and check their output
#[derive(Parser)]
#[command(
    version,
    after_help = "Examples:
  quorate-book draft README.md    propose the comments that make this file testable
  quorate-book check README.md    test an existing file, or a directory of files
  quorate-book new tutorials      create a book with one chapter
  quorate-book write              preview the book, and run each block when you save it
  quorate-book check              run all chapters on new nodes, for example in CI
  quorate-book accept             record output that has changed
  quorate-book build --out site   build the HTML pages
  quorate-book tour               read the book in a browser, and run its blocks with a click

The nodes are containers, so you need Docker or Podman. The manual is in
/usr/share/doc/quorate-book/manual, and in book/authors of quorate's repository."
)]
struct Cli {
    /// Use the book in this directory [default: the nearest directory with a book.toml]
    #[arg(long, global = true, value_name = "DIR")]
    book: Option<PathBuf>,
    /// Allow chapters to set `systemd = true`. Their commands could then take over this machine
    #[arg(long, global = true)]
    allow_systemd: bool,
    /// Allow chapters to set `net_admin = true`, which lets their nodes change their own network
    /// settings
    #[arg(long, global = true)]
    allow_net_admin: bool,
    #[command(flatten)]
    overrides: Overrides,
    #[command(flatten)]
    debian_image: lab::image::DebianImage,
    /// The toolkit that has started this program
    #[arg(long, hide = true)]
    toolkit: Option<PathBuf>,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create a book with one working chapter
    New {
        /// The directory of the new book
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
    /// Preview the book while you write, and run each block when you save it
    ///
    /// The nodes keep running, and each run continues from the block that you have changed. Press
    /// Enter to run the page from its top, on new nodes. In a book with records, the output of a
    /// new block is written into its chapter.
    Write {
        /// Work on this Markdown file instead of a book
        page: Option<PathBuf>,
        #[command(flatten)]
        serve: Serving,
    },
    /// Propose the comments that make an existing Markdown file testable
    Draft(draft::Args),
    /// Rewrite pages of an earlier version in today's words, and migrate their records
    Convert(convert::Args),
    /// Run the chapters or Markdown files on new nodes, and compare their output with the text
    Check(Selection),
    /// Run the chapters, show how their output has changed, and record it if you confirm
    Accept {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        manner: Manner,
    },
    /// Build the HTML pages from the recorded output, without running any commands
    Build(Build),
    /// Build the pages, and serve them to a browser on this machine
    Serve {
        #[command(flatten)]
        serve: Serving,
        /// Do the same as `write`. `cargo xtask book serve` passes this flag on
        #[arg(long, hide = true)]
        live: bool,
    },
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
    /// Check whether this machine can run the chapters
    Doctor(lab::doctor::Args),
    /// Remove leftover containers, and images that no chapter has used for a week
    Clean {
        /// Remove all images and downloads. The next run installs the packages again
        #[arg(long)]
        all: bool,
    },
    /// Run the stages of `quorate test`
    #[command(hide = true)]
    Site(site::Args),
    /// Serve the dashboard of `quorate view`
    #[command(hide = true)]
    View(viewer::real::Args),
    /// Run the nodes and the dashboard of `quorate dev`
    #[command(hide = true)]
    Dev(viewer::dev::Args),
    /// Run as a preprocessor of mdBook
    Preprocess {
        /// mdBook passes `supports RENDERER` to ask whether this preprocessor supports that
        /// renderer
        #[arg(num_args = 0..=2, value_names = ["supports", "RENDERER"])]
        words: Vec<String>,
    },
}

#[derive(clap::Args)]
struct Serving {
    #[command(flatten)]
    build: Build,
    /// Address to listen on
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:3000")]
    addr: String,
}

fn main() -> ExitCode {
    // For the event `delay`, a helper container gets a copy of this program under that name.
    if std::env::args_os().next().is_some_and(|name| PathBuf::from(name).ends_with("netshim")) {
        return netshim::main();
    }
    paths::exit_code(run(Cli::parse()))
}

fn run(cli: Cli) -> anyhow::Result<ExitCode> {
    let cache = if cli.toolkit.is_some() { paths::target() } else { user_cache()? };
    surroundings::set(Surroundings { cache, toolkit: cli.toolkit.clone() });
    cli.debian_image.select();
    let open = |paths: &[PathBuf]| {
        let mut project = match (&cli.book, &cli.toolkit) {
            (book, _) if !paths.is_empty() => select::open_pages(paths, book.as_deref()),
            (Some(folder), _) => Project::at(folder),
            (None, Some(_)) => Project::own(),
            (None, None) => Project::find(),
        }?;
        project.allows_systemd |= cli.allow_systemd;
        project.allows_net_admin |= cli.allow_net_admin;
        project.overrides = cli.overrides.clone();
        anyhow::Ok(project)
    };
    let project = || open(&[]);
    match cli.verb {
        Verb::New { directory } => new::run(&directory),
        Verb::Write { page: Some(page), .. } => write::run(&open(&[page])?, &|| Ok(())),
        Verb::Write { serve, .. } | Verb::Serve { serve, live: true } => write(&project()?, &serve),
        Verb::Draft(args) => draft::run(&open(&args.paths)?, &args),
        Verb::Convert(args) => convert::run(&args, &project),
        Verb::Check(Selection { paths, options }) => {
            let project = open(&paths)?;
            let chosen = select::to_run(&project, &options)?;
            check::run(&project, &chosen, &options, options.chapter.is_empty())
        }
        Verb::Accept { selection, manner } => {
            accept::run(&open(&selection.paths)?, &selection.options, manner)
        }
        Verb::Build(args) => {
            build::run(&project()?, &args, mdbook::build).map(|()| ExitCode::SUCCESS)
        }
        Verb::Serve { serve: Serving { build, addr }, live: false } => {
            let project = project()?;
            build::run(&project, &build, mdbook::build)?;
            Server::new(&addr, &build.folder(&project)?, None)?.run().map(|()| ExitCode::SUCCESS)
        }
        Verb::Tour(tour) => viewer::tour::run(open(&tour.paths)?, &tour, cli.allow_systemd),
        Verb::Shell(args) => shell::run(&open(&args.paths())?, &args),
        Verb::List { paths, json } => list::run(open(&paths)?, json),
        Verb::Site(args) => site::run(&args, cli.allow_systemd, cli.allow_net_admin),
        Verb::View(args) => viewer::real::run(&args),
        Verb::Dev(args) => viewer::dev::run(&args, cli.allow_systemd, cli.allow_net_admin),
        Verb::Doctor(args) => lab::doctor::for_books(args),
        Verb::Clean { all } => lab::clean(all),
        Verb::Preprocess { words } => mdbook::preprocess(words.get(1).map(String::as_str)),
    }
}

/// Serves the pages, and builds them again after each save.
fn write(project: &Project, Serving { build, addr }: &Serving) -> anyhow::Result<ExitCode> {
    let news = tokio::sync::watch::Sender::new(());
    let show = || build::draft(project, build, mdbook::build).map(|()| news.send_replace(()));
    // `write::run` reports a mistake in a chapter, and waits for its correction.
    if documents::all(project).is_ok() {
        show()?;
    }
    let server = Server::new(addr, &build.folder(project)?, Some(news.clone()))?;
    std::thread::spawn(|| server.run());
    write::run(project, &show)
}

/// The directory for downloads and generated files, as the XDG specification names it.
fn user_cache() -> anyhow::Result<PathBuf> {
    let path = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let cache = path("XDG_CACHE_HOME").or_else(|| Some(path("HOME")?.join(".cache")));
    let missing =
        || Exit::error(Exit::MISSING, "there is no cache directory; set HOME or XDG_CACHE_HOME");
    Ok(cache.ok_or_else(missing)?.join("quorate-book"))
}
