//! Implements `shell`: runs a chapter or a page up to a block, and opens a terminal on one of its
//! nodes.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::process::ExitCode;

use super::report;
use super::select::{self, Options};
use crate::document::{Action, Block, Chapter, Making, Place, sequence};
use crate::judge::{Policy, Stop};
use crate::project::{Project, documents, inputs};
use crate::run::cluster::Cluster as _;
use crate::run::{self, Real, RunOptions};
use lab::paths::Exit;

/// The arguments of `shell`.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// The node of a chapter on which to open the shell, or a Markdown file outside a book. With
    /// PAGE:LINE, the shell opens just before the block at that line runs
    #[arg(value_name = "NODE|PAGE[:LINE]")]
    place: String,
    /// For a Markdown file, the node on which to open the shell [default: the node of the block]
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Open the shell just before this block runs [default: after all blocks]
    #[arg(long, value_name = "ID")]
    at: Option<String>,
    /// The chapter to run, if several chapters have a node with this name
    #[arg(long, value_name = "NAME")]
    chapter: Option<String>,
}

impl Args {
    /// The page, unless the arguments name a node. No name of a node has a dot.
    pub fn paths(&self) -> Vec<PathBuf> {
        let path = self.line().map_or(self.place.as_str(), |(path, _)| path);
        Vec::from_iter(path.contains(['.', '/']).then(|| path.into()))
    }

    fn line(&self) -> Option<(&str, usize)> {
        let (path, line) = self.place.rsplit_once(':')?;
        Some((path, line.parse().ok()?))
    }
}

/// Where the shell opens.
struct Seat {
    chapter: Chapter,
    /// The number of blocks that run before.
    end: usize,
    node: String,
    user: Option<String>,
}

/// Runs the command. The nodes are removed when the shell ends.
pub fn run(project: &Project, args: &Args) -> anyhow::Result<ExitCode> {
    let seat = if project.is_book() { in_book(project, args) } else { in_page(project, args) };
    let Seat { chapter, end, node, user } = &seat?;
    if let Some(why) = sequence::why_off(&chapter.header, &chapter.blocks[..*end], node) {
        let how = if project.is_book() { "--at ID" } else { "PAGE:LINE" };
        return Err(Exit::error(Exit::USAGE, format!("{why}; stop before that line with {how}")));
    }
    if !std::io::stdin().is_terminal() || !std::io::stdout().is_terminal() {
        return Err(Exit::error(Exit::USAGE, "a shell needs a terminal"));
    }
    let run = RunOptions {
        read: &|path| inputs::read_shown(project, path),
        policy: &Policy { stop: Stop::AtFailure, ..Policy::default() },
        blocks: *end..*end,
        progress: &|block: &Block| eprintln!("  {:<28} {}", block.label(), block.place_name()),
        finished: &|_, _| {},
    };
    let cluster = Real::up(project, chapter).inspect(report::new_nodes)?;
    let mut left = Vec::new();
    let observed = run::resume(chapter, &cluster, &run, &mut left, None);
    lab::wait_if_ending();
    report::print_drifts(project, "", &run.policy.judge(chapter, &observed).drifts);
    for host in chapter.header.machines.iter().flat_map(|machines| machines.hosts.keys()) {
        if cluster.localise(host) != *host {
            eprintln!("{host} is {} here", cluster.localise(host));
        }
    }
    let exists = |user: &&str| {
        let found = cluster.exec(node, &format!("id {}", lab::quoted(user)), lab::STEP_LIMIT);
        found.is_ok_and(|output| output.exit == 0)
    };
    let user = user.as_deref().filter(exists);
    eprintln!("you are {} on {node}; `exit` removes the nodes", user.unwrap_or("root"));
    let script = left.last().cloned().unwrap_or_default().interactive(node, user);
    let code = cluster.interact(node, &script)?;
    cluster.down()?;
    Ok(code)
}

fn in_book(project: &Project, args: &Args) -> anyhow::Result<Seat> {
    let (chapter, node) = (args.chapter.iter().cloned().collect(), &args.place);
    if args.node.is_some() {
        return Err(Exit::error(Exit::USAGE, "--node needs a page; in a book, name only the node"));
    }
    let options = Options { chapter, block: args.at.clone(), ..Options::default() };
    let pages = select::chosen(&select::pages(project, &options.chapter)?, &options)?;
    let chapters = pages.iter().map(|page| &page.chapter);
    let chapters: Vec<_> = chapters.filter(|it| it.header.making != Making::Nothing).collect();
    let having: Vec<_> = chapters.iter().filter(|it| it.header.names.contains(node)).collect();
    let [chapter] = having[..] else {
        if having.is_empty() {
            return Err(no_node(node, &chapters));
        }
        let names: Vec<&str> = having.iter().map(|chapter| chapter.name.as_str()).collect();
        let text =
            format!("several chapters have {node}; add --chapter with {}", names.join(" or "));
        return Err(Exit::error(Exit::USAGE, text));
    };
    let at = chapter.blocks.iter().position(|block| args.at.is_some() && block.id == args.at);
    let end = at.unwrap_or(chapter.blocks.len());
    Ok(Seat { chapter: (*chapter).clone(), end, node: node.clone(), user: None })
}

fn in_page(project: &Project, args: &Args) -> anyhow::Result<Seat> {
    let (Ok([page]), None, None) =
        (<[_; 1]>::try_from(documents::all(project)?), &args.at, &args.chapter)
    else {
        return Err(Exit::error(Exit::USAGE, "name one page, as PAGE or PAGE:LINE"));
    };
    let chapter = page.chapter;
    let named = args.line().and_then(|(_, line)| block_at(&chapter, &page.path, line));
    let end = named.unwrap_or(chapter.blocks.len());
    let block = chapter.blocks.get(end);
    let own = match block.map(|block| &block.place) {
        Some(Place::Nodes(nodes)) => nodes,
        _ => &chapter.header.names,
    };
    let node = args.node.as_ref().or(own.first()).cloned().unwrap_or_default();
    if !chapter.header.names.contains(&node) {
        return Err(no_node(&node, &[&chapter]));
    }
    let user = match block.map(|block| &block.action) {
        Some(Action::Console(console)) if own.contains(&node) => console.user().map(str::to_owned),
        _ => None,
    };
    Ok(Seat { chapter, end, node, user })
}

/// The position of the block that has this line or expects it as output, or else of the next one.
fn block_at(chapter: &Chapter, path: &str, line: usize) -> Option<usize> {
    let is_line = |index: usize| {
        let at = chapter.source.at(index);
        *at.file == *path && at.line == line
    };
    let expects_line = |block: &Block| {
        let mut steps = block.console().into_iter().flat_map(|console| &console.steps);
        steps.any(|step| (0..step.expected.len()).any(|number| is_line(step.line_of(number))))
    };
    let reaches_line = |block: &Block| {
        let last = chapter.source.at(block.span.1);
        *last.file == *path && line <= last.line
    };
    let blocks = || chapter.blocks.iter();
    blocks().position(expects_line).or_else(|| blocks().position(reaches_line))
}

fn no_node(node: &str, chapters: &[&Chapter]) -> anyhow::Error {
    let names = chapters.iter().flat_map(|it| &it.header.names).map(String::as_str);
    let names = Vec::from_iter(BTreeSet::from_iter(names)).join(", ");
    Exit::error(Exit::ABSENT, format!("no node {node}; choose from {names}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::directives;

    #[test]
    fn line_of_an_output_names_the_block_that_prints_it() {
        let text = "<!-- quorate: -->\n```sh\na\n```\n<!-- quorate: output -->\n```\n1\n```\n\
                    Text\n```sh\nb\n```\n<!-- quorate: expect [\"2\"] -->\n";
        let page =
            directives::read("p.md", text, &|_| Err(std::io::ErrorKind::NotFound.into())).unwrap();
        for (line, block) in [(3, Some(0)), (7, Some(0)), (9, Some(1)), (13, Some(1)), (14, None)] {
            assert_eq!(block_at(&page, "p.md", line), block, "line {line}");
        }
    }
}
