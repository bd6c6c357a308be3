//! `quorate graph [FILE]` reads a graph file and shows the graph. Without a file, the command shows
//! the graph that this host's agent runs.

use std::path::{Path, PathBuf};

use clap::ValueEnum;

use super::agents::Which;
use super::check;
use super::flags::{Flag, Shared as _};
use super::inventory::Listed;
use super::outcome::{CommandResult, Completed};
use quorate_agent::api::socket::Topic;
use quorate_agent::collected_files::{CollectedFiles, RunningPicture};
use quorate_engine::graph;
use quorate_engine::picture::{self, Picture};
use quorate_fleet::CommandError;

const EXAMPLES: &str = "\
Examples:
  quorate graph site.yaml      list the resources in the order in which they run
  quorate graph site.yaml --format svg > site.svg
  quorate graph site.yaml --format dot | dot -Tpng -o site.png
                               write an image
  quorate graph site.yaml --format mermaid
                               print a diagram for a Markdown page or a wiki
  quorate graph --json         print the graph of the running agent

Each line is an edge: a dependency that makes one resource run before another. Solid lines are \
edges that you declared, and dashed lines are those that quorate adds. The label `notify` means \
that a change in the first resource refreshes the second, for example by reloading a service. A \
dotted outline marks a resource that this host does not apply.

The command treats a .mcl file, or a directory with main.mcl or metadata.yaml, as a program in \
mcl, the language of mgmt. It evaluates the program for this machine, without running the commands \
that the program reads values from.

The command treats a .pp file, or a directory with manifests/, as Puppet code, and lets Puppet \
compile it for this machine. Compiling applies nothing, but does run Puppet's facts and functions.

JSON output: {\"v\": 1, \"graph\": NAME, \"resources\": [...], \"edges\": [...]}

Keys of a resource:
  id:         KIND[NAME]
  kind, name: kind and name of the resource
  standing:   why the resource is in the graph (see the values below)
  exported:   true if this host exports the resource
  from:       the hosts from which this resource was collected
  state:      current state, such as `ok`; null if you pass a graph file

Values of `standing`:
  local:     the resource comes from the graph file, and this host applies it
  collected: the resource comes from an export, and this host applies it
  hidden:    this host exports the resource, but does not apply it
  awaited:   a dependency names the resource, but this host does not have it.
             For example, the host may not have collected the resource yet

Keys of an edge:
  from:      id of the resource that runs first
  to:        id of the resource that runs afterwards
  automatic: true if quorate added the edge
  notify:    true if a change in the first resource refreshes the second
  name:      name of the edge in the graph file, or null

If the rules of the running agent gather files, the key `gathered` lists the `id`, `path` and \
`content` of each. `collected` does the same for up to 20 other files that the host collects. \
The content is null if the file has a secret, has a private mode, or is larger \
than 64 KiB.

Later versions of quorate may add keys, but will not remove any.

Exit codes:
  0  success
  1  the file has mistakes, or no agent answers
  2  invalid command line";

/// Arguments of `graph`.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    /// Graph file [default: the graph of the running agent]
    file: Option<PathBuf>,
    /// Output format
    #[arg(long, short, value_name = "FORMAT", default_value = "text")]
    format: Format,
    #[arg(shared = Flag::Json, conflicts_with = "format")]
    json: bool,
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    puppet: super::puppet::Flags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// One line per resource, in the order in which the resources run
    Text,
    /// DOT, the language of Graphviz
    Dot,
    /// Mermaid, for Markdown
    Mermaid,
    /// SVG image
    Svg,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let RunningPicture { picture, files } = match &args.file {
        Some(file) => {
            RunningPicture { picture: of_file(file, args)?, files: CollectedFiles::default() }
        }
        None => running(&args.which).map_err(CommandError::failed)?,
    };
    if args.json {
        return Completed::json(&RunningPicture { picture, files });
    }
    let text = match args.format {
        Format::Text => picture::text(&picture),
        Format::Dot => picture::dot(&picture),
        Format::Mermaid => picture::mermaid(&picture),
        Format::Svg => picture::svg(&picture),
    };
    Ok(Completed::text(text))
}

/// Loads a graph file, prints any mistakes and warnings, and then draws the graph.
fn of_file(file: &Path, args: &Args) -> Result<Picture, CommandError> {
    let (program, sources) = if super::puppet::is_code(file) {
        let (program, findings) = args.puppet.compile(file).map_err(CommandError::failed)?;
        quorate_base::stderr::tell(findings.report(|_| true).1);
        (program.ok_or_else(CommandError::already_printed)?, Default::default())
    } else {
        check::program(file, || Listed::named(&args.which, None))?
    };
    let compiled = graph::compile(&program, &[]).map_err(|findings| {
        check::print_in(&file.display().to_string(), &sources, &findings);
        CommandError::already_printed()
    })?;
    Ok(picture::of(&program, &compiled.graph, |_| None))
}

fn running(which: &Which) -> Result<RunningPicture, String> {
    let answer = which.answer(Topic::Graph)?;
    serde_json::from_str(&answer).map_err(|why| format!("{}: {why}", super::UNEXPECTED_ANSWER))
}
