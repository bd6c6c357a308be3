//! The command line: commands, options, output and exit codes. Each command turns its options into
//! a request or into settings, and prints the result. Other modules, such as `agent` and `cluster`,
//! do the actual work.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};

use self::outcome::{CommandResult, Completed, write_stdout};
use quorate_agent::own_service::fallback;
use quorate_base::stderr::tell;
use quorate_exchange::questions::Query;
use quorate_fleet::UNEXPECTED_ANSWER;

mod add;
mod agents;
mod apply;
mod arguments;
mod cancel;
mod check;
mod cluster;
mod collect;
mod companion;
mod complete;
mod confirmation;
mod connection;
mod control;
mod copy;
mod deploy;
mod dev;
mod events;
mod explain;
mod exports;
mod flags;
mod graph;
mod hidden;
mod host;
mod inventory;
mod jobs;
mod listen;
mod listing;
mod lock;
mod logging;
mod man;
mod mcl;
mod message_codes;
mod mgmt;
mod mgmt_syntax;
mod new;
mod outcome;
mod overruled;
mod overview;
mod puppet;
#[cfg(test)]
mod reference;
mod remote;
mod remove;
mod request;
mod run;
mod schema;
mod settings;
mod setup;
mod state;
mod status;
mod test;
mod tips;
mod tls;
mod trial;
mod undo;
mod variables;
mod view;
mod watch;

/// The configuration was rejected, or a runtime error occurred.
pub const EXIT_FAILED: u8 = 1;
/// The command line is invalid.
pub const EXIT_USAGE: u8 = 2;

const EXAMPLES: &str = "\
Examples:
  quorate new site/                   create a small site to start from
  quorate check                       check the site in this directory
  quorate plan --diff                 show what a deploy would change
  quorate apply --local               apply the site once to this machine
  quorate deploy --on group:web       deploy the site to a group of hosts
  quorate status --on all --watch     watch the state of all hosts
  quorate events --since 1h --on all  list recent events on all hosts
  quorate deploy rollback             return to the previous deploy
  quorate exec --on all -- uptime     run a command on each host
  quorate host add --init ssh://h1 ssh://h2 ssh://h3
                                      turn three servers into a cluster
  quorate cluster status              show the hosts and their roles

A site is a directory that describes your hosts as resources, such as files and services. A graph \
file is one YAML file of resources. An export is a resource that one host offers for others to \
collect. Voters are the hosts whose etcd servers count towards the quorum.

Many commands share these flags: --on selects hosts, --dry-run shows what would happen without \
changing anything, and --json prints output for scripts. --yes skips a confirmation prompt, but it \
does not confirm the destructive changes of a deploy, which need --confirm. Write durations with a \
unit, as in `--wait 5m`.

Exit codes:
  0    success
  1    the site has a mistake, or the command failed
  2    invalid command line
  3    the command was refused, for example because a port is in use
  4    a time limit expired, such as --wait or --max-runtime
  5    the site was applied, but something failed, such as a resource
  6    a deploy or a job did not succeed on every host
  130  interrupted
  137, 143  the agent was forced to stop by repeated signals";

const COMPLETIONS_HELP: &str = "\
Examples:
  quorate completions bash > /etc/bash_completion.d/quorate

Exit codes:
  0  success
  1  the script could not be written
  2  invalid command line";

/// Keeps hosts configured as a site describes them, and lets them exchange resources.
#[derive(Parser)]
#[command(name = "quorate", version, after_help = EXAMPLES, max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Create a small site to start from
    New(new::Args),
    /// Run the agent, which keeps this host configured
    Run(Box<run::Args>),
    /// Check a site or a graph file for mistakes, without applying it
    Check(check::Args),
    /// Show what a deploy would change on each host
    Plan(Box<deploy::Plan>),
    /// Show where a variable or a resource of a site comes from
    Explain(explain::Args),
    /// Run a site in containers, and redeploy it whenever you save
    Dev(Box<dev::Args>),
    /// Test a site on hosts in containers
    Test(Box<test::Args>),
    /// Apply a site once, to this machine or over ssh, without an agent
    Apply(Box<apply::Args>),
    /// Create a cluster on this server; `host add` does this over ssh
    Init(setup::Init),
    /// Add this server to a cluster; `host add` does this over ssh
    Join(setup::Join),
    /// Log in to a cluster from a machine that runs no agent
    Login(setup::Login),
    /// Run a command on hosts
    Exec(Box<jobs::Exec>),
    /// Stop a job of `exec`, `host reboot` or `host upgrade`
    Cancel(Box<cancel::Args>),
    /// Show the state of this host, or of other hosts
    Status(Box<status::Args>),
    /// Open a dashboard of the hosts, their health and the deploys
    View(Box<view::Args>),
    /// List what has changed or failed, and why
    Events(Box<events::Args>),
    /// Print the saved copy of a file that the agent has overwritten
    Copy(Box<copy::Args>),
    /// Run the failed resources again
    Retry(Box<control::Retry>),
    /// Decide whether to undo resources that no longer apply to a host
    Undo(Box<undo::Args>),
    /// Stop the agent from changing its host for a while
    Pause(Box<control::Pause>),
    /// Let a paused agent change its host again
    Resume(Box<control::Resume>),
    /// List and release the locks that let hosts restart one at a time
    Lock(Box<lock::Args>),
    /// Show and manage the cluster: voters, snapshots and access
    Cluster(Box<cluster::Args>),
    /// Reset the state directory of a stopped agent
    State(state::Args),
    /// Show which exports this host collects, and why
    Collect(collect::Args),
    /// Show the exports of all hosts, and manage the export policy
    Exports(exports::Args),
    /// Add, list, label, reboot, upgrade and remove hosts
    Host(Box<host::Args>),
    /// Deploy a site to the hosts of a cluster
    Deploy(Box<deploy::Args>),
    /// Draw the resources of a graph file or of the running agent
    Graph(graph::Args),
    /// Print the JSON Schema of graph files, sites or roles
    Schema(schema::Args),
    /// Print a completion script for a shell
    #[command(after_help = COMPLETIONS_HELP)]
    Completions {
        /// The shell that will load the script
        shell: clap_complete::Shell,
    },
    /// Write the manual pages of all commands
    #[command(hide = true)]
    Man(man::Args),
    /// Print host names or export names for shell completion
    #[command(hide = true)]
    Complete(complete::Args),
    /// Print the facts of this machine
    #[command(hide = true)]
    Facts,
}

/// Runs the program. The first item of `args` is the program name.
pub fn main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    outcome::finish(dispatch(listen::insert_default_address(args.into_iter().collect())))
}

fn dispatch(args: Vec<OsString>) -> CommandResult {
    // To define all other commands takes longer than most jobs.
    if args.get(1).is_some_and(|first| first == "job") {
        return hidden::run(&hidden::Verb::parse_from(&args[1..]));
    }
    if args.get(1).is_some_and(|first| first == "run") {
        fallback::begin();
    }
    if let Some(answer) = mgmt_syntax::suggest_current_syntax(&args) {
        tell(format_args!("{answer}\n"));
        return Ok(Completed::default().with_code(EXIT_USAGE));
    }
    if args.get(1).is_some_and(|first| first == "-h") {
        return Ok(Completed::text(overview::text(&Cli::command())));
    }
    let cli = match arguments::parse::<Cli>(&args) {
        Ok(cli) => cli,
        Err(refusal) => {
            fallback::note_failure(&refusal.to_string());
            refusal.exit()
        }
    };
    match cli.command {
        Command::New(args) => new::run(&args),
        Command::Run(one) => run::run(*one, arguments::variables(&args)),
        Command::Check(args) => check::run(&args),
        Command::Plan(args) => deploy::run_plan(*args),
        Command::Explain(args) => explain::run(&args),
        Command::Dev(one) => dev::run(&one, &args[1..]),
        Command::Test(args) => test::run(&args),
        Command::Apply(args) => apply::run(&args),
        Command::Init(args) => setup::init(&args),
        Command::Join(args) => setup::join(&args),
        Command::Login(args) => setup::login(&args),
        Command::Exec(args) => jobs::exec(&args),
        Command::Cancel(args) => cancel::run(&args),
        Command::Facts => Completed::json(&quorate_agent::facts::read().to_json()),
        Command::Status(args) => status::run(&args),
        Command::View(args) => view::run(&args),
        Command::Events(args) => events::run(&args),
        Command::Copy(args) => copy::run(&args),
        Command::Retry(args) if args.all => control::run(&args.common, Query::RetryAll),
        Command::Retry(args) => control::run(&args.common, Query::Retry),
        Command::Undo(args) => undo::run(&args),
        Command::Lock(args) => lock::run(&args),
        Command::Pause(args) => control::pause(&args),
        Command::Resume(args) => control::run(&args.common, Query::Resume),
        Command::Cluster(args) => cluster::run(&args),
        Command::State(args) => state::run(&args),
        Command::Collect(args) => collect::run(&args),
        Command::Exports(args) => exports::run(&args),
        Command::Host(args) => host::run(&args),
        Command::Deploy(args) => deploy::run(*args),
        Command::Graph(args) => graph::run(&args),
        Command::Schema(args) => schema::run(&args),
        Command::Complete(args) => complete::run(args),
        Command::Man(args) => man::run(&args, Cli::command()),
        Command::Completions { shell } => {
            let script = complete::script(shell, &mut Cli::command());
            Ok(Completed::text(script))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_commands_have_examples_and_a_json_option() {
        fn look(command: &clap::Command, seen: &mut usize) {
            let verbs: Vec<&clap::Command> = command.get_subcommands().collect();
            verbs.iter().for_each(|verb| look(verb, seen));
            if verbs.is_empty() {
                let name = command.get_name();
                let json = command.get_arguments().any(|one| one.get_id() == "json");
                assert!(json, "{name} has no --json");
                *seen += 1;
            }
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(help.contains("Examples:"), "{}: {help}", command.get_name());
        }
        let tree = Cli::command();
        let mut seen = 0;
        for name in ["cluster", "host", "exports"] {
            look(tree.find_subcommand(name).unwrap(), &mut seen);
        }
        let state = tree.find_subcommand("state").unwrap();
        look(state.find_subcommand("reset").unwrap(), &mut seen);
        assert!(seen >= 25, "{seen}");
    }

    #[test]
    fn command_definitions_are_valid() {
        Cli::command().debug_assert();
    }
}
