//! `cargo xtask examples`: runs each example on its own cluster. For `cluster up --example`, this
//! module also works out which cluster an example needs.

use std::process::ExitCode;

use clap::Subcommand;

use chapters::commands::check;
use chapters::commands::select::{self, Options};
use chapters::document::block::{Action, Place, Shown};
use chapters::project::{Page, Project, examples};
use lab::cluster::{Example, Placed};
use lab::paths::Exit;

/// The arguments of `cargo xtask examples`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Run the steps of each example, and check their output. A single example also shows its
    /// files, its commands and their output
    Run {
        /// Names of the examples [default: all examples]
        names: Vec<String>,
        /// Only list the examples
        #[arg(long)]
        list: bool,
        #[command(flatten)]
        options: Options,
    },
}

/// Runs the command.
pub(crate) fn run(args: Args) -> anyhow::Result<ExitCode> {
    let Verb::Run { names, list, mut options } = args.verb;
    let project = Project::own()?;
    let known = examples::names(&project)?;
    if list {
        known.iter().for_each(|name| println!("{name}"));
        return Ok(ExitCode::SUCCESS);
    }
    if let Some(name) = names.iter().find(|name| !known.contains(name)) {
        return Err(absent(name, &known));
    }
    lab::accept_plain_processes(&names)?;
    // A reader who names an example wants to see it run, even if it has passed before.
    options.no_cache |= !names.is_empty();
    options.narrates = names.len() == 1 && !options.json && options.repeat == 1;

    let wanted = known.iter().filter(|name| names.is_empty() || names.contains(name));
    let pages =
        wanted.map(|name| examples::load(&project, name)).collect::<anyhow::Result<Vec<Page>>>()?;
    let chosen = select::chosen(&pages, &options)?;
    check::run(&project, &chosen, &options, false)
}

fn absent(name: &str, known: &[String]) -> anyhow::Error {
    Exit::error(Exit::ABSENT, format!("no example {name}; choose one of {}", known.join(", ")))
}

/// Returns a description of the cluster that the example `name` needs.
///
/// # Errors
/// Fails if the example does not exist, or if its page is invalid.
pub(crate) fn described(name: &str) -> anyhow::Result<Example> {
    let project = Project::own()?;
    let known = examples::names(&project)?;
    if !known.iter().any(|known| known == name) {
        return Err(absent(name, &known));
    }
    let chapter = examples::load(&project, name)?.chapter;
    let mut files: Vec<Placed> = Vec::new();
    for block in &chapter.blocks {
        // A command on a node may create what a later file replaces.
        let is_step = !files.is_empty() || block.place != Place::Host;
        if matches!(block.action, Action::Console(_)) && !block.hide && is_step {
            break;
        }
        if let Action::File(Shown { path, to: Some(to), .. }) = &block.action {
            let nodes =
                if let Place::Nodes(nodes) = &block.place { nodes.clone() } else { Vec::new() };
            files.push(Placed { path: path.clone(), nodes, to: to.clone() });
        }
    }
    let (nodes, voters) = (chapter.header.nodes, chapter.header.voters);
    let agent = chapter.header.agents.of_node();
    Ok(Example {
        page: chapter.source.at(0).file.to_string(),
        nodes,
        voters,
        agent,
        debian: chapter.header.debian.clone(),
        is_internal: chapter.header.is_internal,
        files,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use lab::Agent;
    use lab::paths;

    #[test]
    fn every_example_can_be_followed_from_its_first_files_on() {
        for name in examples::names(&Project::own().unwrap()).unwrap() {
            let example = described(&name).unwrap();
            // Nodes that wait for a deploy can get it from this machine, as those of `hello` do.
            let is_deployed = example.agent == Agent::Empty || name == "hello";
            // In this lesson, the reader starts agents that have no configuration.
            let needs_no_file = is_deployed || name == "three-machines";
            assert!(!example.files.is_empty() || needs_no_file, "{name}");
            for file in &example.files {
                assert!(paths::root().join(&file.path).is_file(), "{file:?}");
                assert!(file.to.starts_with('/'), "{file:?}");
            }
        }
    }

    #[test]
    fn examples_of_readers_and_tests_have_distinct_names() {
        let names = examples::names(&Project::own().unwrap()).unwrap();
        assert!(names.is_sorted_by(|one, next| one < next), "{names:?}");
        assert_eq!(described("meta").unwrap().page, "xtask/tests/examples/meta/README.md");
    }

    #[test]
    fn an_example_is_described_up_to_its_first_command_after_a_file() {
        let placed = |path: &str, nodes: &[&str], to: &str| Placed {
            path: format!("xtask/tests/examples/{path}"),
            nodes: nodes.iter().map(|node| (*node).to_owned()).collect(),
            to: to.to_owned(),
        };
        let site = "/etc/quorate/site.yaml";
        let conflicts = described("conflicts").unwrap();
        let cluster = (conflicts.nodes, conflicts.voters, conflicts.agent);
        assert_eq!(cluster, (3, 1, Agent::Running));
        assert_eq!(
            conflicts.files,
            [
                placed("conflicts/one.yaml", &["h2"], site),
                placed("conflicts/other.yaml", &["h3"], site),
                placed("conflicts/collector.yaml", &["h1"], site),
            ],
            "prefer.yaml comes later"
        );
        assert_eq!(described("etcd1").unwrap().files.len(), 5, "its files follow a command");
        assert_eq!(described("write-a-site").unwrap().files, [], "the reader creates the site");
        let alone = described("standalone").unwrap();
        assert_eq!((alone.nodes, alone.agent), (1, Agent::Manual));
        let wrong = described("nowhere").unwrap_err().to_string();
        assert!(wrong.starts_with("no example nowhere; choose one of backends, "), "{wrong}");
    }
}
