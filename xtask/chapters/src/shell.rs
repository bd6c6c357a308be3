//! Implements `shell`: runs a chapter up to a block, and opens a terminal on one of its nodes.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::process::ExitCode;

use lab::paths::Exit;

use crate::chapter::block::Block;
use crate::chapter::header::Making;
use crate::chapter::sequence;
use crate::library::Library;
use crate::runner::stage::Real;
use crate::runner::{self, Run, Stop};
use crate::verify::{self, Options};

/// The arguments of `shell`.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// The node on which the shell runs
    node: String,
    /// Stop before this block [default: run all blocks]
    #[arg(long, value_name = "ID")]
    at: Option<String>,
    /// The chapter, if several have this node
    #[arg(long, value_name = "NAME")]
    chapter: Option<String>,
}

/// Runs the command. The nodes are removed when the shell ends.
pub fn run(library: &Library, args: &Args) -> anyhow::Result<ExitCode> {
    let chapter = args.chapter.iter().cloned().collect();
    let options = Options { chapter, block: args.at.clone(), ..Options::default() };
    let pages = verify::chosen(&library.pages()?, &options)?;
    let chapters = pages.iter().map(|page| &page.chapter);
    let chapters: Vec<_> = chapters.filter(|it| it.header.making != Making::Nothing).collect();
    let having: Vec<_> =
        chapters.iter().filter(|it| it.header.names.contains(&args.node)).collect();
    let [chapter] = having[..] else {
        let node = &args.node;
        if having.is_empty() {
            let names: BTreeSet<&str> =
                chapters.iter().flat_map(|it| &it.header.names).map(String::as_str).collect();
            let names = Vec::from_iter(names).join(", ");
            return Err(Exit::error(Exit::ABSENT, format!("no node {node}; choose from {names}")));
        }
        let names: Vec<&str> = having.iter().map(|chapter| chapter.name.as_str()).collect();
        let text =
            format!("several chapters have {node}; add --chapter with {}", names.join(" or "));
        return Err(Exit::error(Exit::USAGE, text));
    };
    let at = chapter.blocks.iter().position(|block| args.at.is_some() && block.id == args.at);
    let end = at.unwrap_or(chapter.blocks.len());
    if let Some(why) = sequence::why_off(&chapter.header, &chapter.blocks[..end], &args.node) {
        return Err(Exit::error(Exit::USAGE, format!("{why}; stop before that line with --at ID")));
    }
    if !std::io::stdin().is_terminal() || !std::io::stdout().is_terminal() {
        return Err(Exit::error(Exit::USAGE, "a shell needs a terminal"));
    }
    let run = Run {
        rules: &library.rules(chapter.header.language)?,
        read: &|path| library.read_input(chapter, path),
        stop: Stop::AtFailure,
        new: BTreeSet::new(),
        blocks: end..end,
        progress: &|block: &Block| eprintln!("  {:<28} {}", block.label(), block.place_name()),
    };
    let stage = Real::up(library, chapter)?;
    let mut left = Vec::new();
    let outcome = runner::resume(chapter, &stage, &run, &mut left);
    lab::wait_if_ending();
    outcome.drifts.iter().for_each(|drift| eprintln!("{}", library.report(drift).trim_end()));
    eprintln!("you are root on {}; `exit` removes the nodes", args.node);
    let code =
        stage.interact(&args.node, &left.pop().unwrap_or_default().interactive(&args.node))?;
    stage.down()?;
    Ok(code)
}
