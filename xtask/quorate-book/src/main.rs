//! `quorate-book` runs the commands of a tutorial on several machines, and builds its pages.

#[macro_use]
extern crate lab;

mod mdbook;
mod serve;

use std::path::PathBuf;
use std::process::ExitCode;

use chapters::build::{self, Build};
use chapters::library::Library;
use chapters::live;
use clap::{Parser, Subcommand};
use lab::paths;
use lab::surroundings::{self, Surroundings};

use self::serve::Server;

/// Builds the pages of a book.
#[derive(Parser)]
struct Cli {
    /// Use the book in this directory
    #[arg(long, global = true, value_name = "DIR")]
    book: Option<PathBuf>,
    /// The toolkit that has started this program
    #[arg(long, hide = true)]
    toolkit: PathBuf,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Make the pages from the records, and run nothing
    Build(Build),
    /// Build the pages and serve them to a browser on this machine
    Serve {
        #[command(flatten)]
        build: Build,
        /// Address to listen on
        #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:3000")]
        addr: String,
        /// Run each saved block
        #[arg(long)]
        live: bool,
    },
    /// Run as an mdBook preprocessor
    Preprocess {
        /// mdBook's question whether this preprocessor works with a renderer
        #[arg(num_args = 0..=2, value_names = ["supports", "RENDERER"])]
        words: Vec<String>,
    },
}

fn main() -> ExitCode {
    paths::exit_code(run(Cli::parse()))
}

fn run(cli: Cli) -> anyhow::Result<ExitCode> {
    surroundings::set(Surroundings { cache: paths::target(), toolkit: Some(cli.toolkit) });
    let library = cli.book.as_deref().map_or_else(Library::own, Library::at)?;
    match cli.verb {
        Verb::Build(args) => build::run(&library, &args, mdbook::build),
        Verb::Serve { build, addr, live } => {
            build::run(&library, &build, mdbook::build)?;
            let news = tokio::sync::watch::Sender::new(());
            let server = Server::new(&addr, &build.folder(&library)?, live.then(|| news.clone()))?;
            if !live {
                return server.run().map(|()| ExitCode::SUCCESS);
            }
            std::thread::spawn(|| server.run());
            let show =
                || build::run(&library, &build, mdbook::build).map(|_| news.send_replace(()));
            live::run(&library, &show)
        }
        Verb::Preprocess { words } => mdbook::preprocess(words.get(1).map(String::as_str)),
    }
}
