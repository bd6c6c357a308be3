//! `quorate collect explain` shows which exports a host collects, and why. It asks a running agent
//! or reads files. If exports have disappeared from the store, `quorate collect accept` lets the
//! agent stop waiting for them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Subcommand;

use super::agents::Which;
use super::flags::{Flag, Shared as _};
use super::inventory::Listed;
use super::message_codes::{self, COLLECTING};
use super::outcome::{CommandResult, Completed};
use super::remote::Hosts;
use super::{check, request};
use crate::cli::connection::Connection;
use quorate_agent::api::socket::{self, Accept, Accepted, Topic};
use quorate_base::ident::HostName;
use quorate_exchange::exports::collector::Input;
use quorate_exchange::exports::collector::trace::{self, Explained};
use quorate_exchange::exports::requests::document::{self, ExportsDocument};
use quorate_exchange::exports::requests::{Answer, HostRow, PolicyView, Request};
use quorate_exchange::exports::{HostInfo, OperatorSettings, Policy};
use quorate_exchange::questions::Query;
use quorate_fleet::CommandError;
use quorate_fleet::connection::{Target, block_on};
use quorate_protocol::status::Status;
use quorate_template::matching::ThisHost;

const EXAMPLES: &str = "\
Examples:
  quorate collect explain  show the result for each export, one per line
  quorate collect explain 'file[vhost]' --from web1
                           show step by step how the rules treat one export
  quorate exports list --json > exports.json
  quorate collect explain --exports exports.json --graph site.yaml --on lb1
                           test the rules on saved exports, without an agent
  quorate collect explain --graph site.yaml --on lb2
                           test the rules as if this host were lb2

The file for --exports contains one JSON object with these keys:
  v:       version of the format (currently 1)
  exports: a list with one object for each export
  hosts:   an optional map from host names to their details, such as
           {\"h1\": {\"labels\": {\"role\": \"web\"}, \"authenticated\": true}}

Keys of an export:
  from:    name of the exporting host
  kind:    kind of the resource
  name:    name of the resource
  fields:  fields of the resource, as an object
  channel: (optional) the named group that the export belongs to
  labels:  (optional) labels of the export, as an object
  to:      (optional) list of the hosts that may collect the export

Exit codes:
  0  success
  1  the export does not exist, a file has mistakes, or no agent answers
  2  invalid command line";

const HELP: &str = "\
Examples:
  quorate collect explain          show what this host does with each export
  quorate collect accept backends  let this rule continue with fewer exports";

const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  no agent answers, or another error occurred
  2  invalid command line";

/// Arguments of `collect`.
#[derive(clap::Args)]
#[command(after_help = format!("{HELP}\n\n{}\n{EXIT_CODES}", message_codes::help(COLLECTING)))]
pub(super) struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Show which rule collects each export, or why an export is not collected
    Explain(Box<ExplainArgs>),
    /// Tell the agent to stop waiting for missing exports
    Accept(AcceptArgs),
}

const ACCEPT_HELP: &str = "\
Examples:
  quorate collect accept backends  let this rule continue with fewer exports
  quorate collect accept --store   continue after the store was restored

When exports disappear, the agent cannot always tell whether you meant to remove them. It \
therefore keeps the collected resources if the store was emptied, restored or replaced, or if a \
collect rule finds fewer exports than its key `expect` requires. The agent also leaves a collected \
file unchanged if it cannot read the export, for example after losing its private key. \
`quorate status` reports these cases.

Run this command to continue without the missing exports. The agent then uses only the exports \
that it can read now, even if there are fewer than the rule's `expect.min`.

Exit codes:
  0  success
  1  no agent answers
  2  invalid command line";

#[derive(clap::Args)]
#[command(after_help = ACCEPT_HELP)]
struct AcceptArgs {
    /// The name of the collect rule that is waiting for exports, as shown by `quorate status`
    #[arg(required_unless_present = "store", conflicts_with = "store")]
    rule: Option<String>,
    /// Resume collecting after the store (the cluster's data in etcd) was replaced or restored from
    /// a backup
    ///
    /// `quorate cluster restore` does this for you on each host. If you restored the store by hand,
    /// and the agents had already written to an empty store, also restart the agents. Otherwise,
    /// they may miss restored exports.
    #[arg(long)]
    store: bool,
    #[command(flatten)]
    which: Which,
}

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
struct ExplainArgs {
    /// Show step by step how the rules treat this export. Write it as NAME or KIND[NAME]
    resource: Option<String>,
    /// Show only the exports of HOST
    #[arg(long, value_name = "HOST")]
    from: Option<String>,
    /// Read the exports from this file instead of asking the agent
    #[arg(long, value_name = "FILE", requires_all = ["graph", "on"])]
    exports: Option<PathBuf>,
    /// Test the collect rules of this graph file
    #[arg(long, value_name = "FILE", requires = "on")]
    graph: Option<PathBuf>,
    /// Show what the rules would collect on HOST, using its name and labels
    #[arg(shared = Flag::OnOne)]
    on: Option<String>,
    #[arg(shared = Flag::Json)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let args = match &args.verb {
        Verb::Explain(args) => args,
        Verb::Accept(args) => return accept(args),
    };
    // The steps of all exports are large, and a list in text shows none. No export has an empty
    // name.
    let steps_of = args.resource.as_deref().or((!args.json).then_some(""));
    let found = match (&args.exports, &args.graph, &args.on) {
        (Some(exports), Some(graph), Some(host)) => explain_files(exports, graph, host),
        (None, Some(graph), Some(host)) => explain_current_exports(&args.connection, graph, host),
        (_, _, Some(host)) => explain_host(&args.connection, host, steps_of),
        _ => match args.connection.target()? {
            Target::Agent(_) => explain_agent(&args.connection.which, steps_of),
            Target::Cluster(..) => {
                Err(CommandError::failed("name the collecting host with --on HOST"))
            }
        },
    };
    let (all, in_full) = choose(found?, args)?;
    let text = if args.json {
        serde_json::json!({"v": 1, "exports": all}).to_string() + "\n"
    } else if all.is_empty() && args.from.is_none() {
        super::exports::NO_EXPORTS.to_owned()
    } else {
        trace::text(&all, in_full)
    };
    Ok(Completed::text(text))
}

/// Runs `collect accept`.
///
/// With `--store`, the command asks the agent to trust the current store.
///
/// A rule with `expect` may keep exports for a while after they have disappeared. If you pass
/// that rule's name, the command tells the agent that the exports are really gone.
fn accept(args: &AcceptArgs) -> CommandResult {
    let folder = args.which.folder().map_err(CommandError::failed)?;
    let what = args.rule.clone().map_or(Accept::Store, Accept::Rule);
    let Accepted { doubted, .. } = socket::ask_to_accept(&folder, what)
        .map_err(|why| CommandError::failed(super::agents::no_answer(&folder, &why)))?;

    let text = match (&args.rule, doubted) {
        (None, true) => {
            "the agent now uses the current store; exports that are not in the store are \
             no longer collected\n"
                .to_owned()
        }
        (Some(rule), true) => {
            format!("rule `{rule}` now goes on without the missing exports\n")
        }
        (None, false) => "nothing to accept: the agent already uses the current store\n".to_owned(),
        (Some(rule), false) => format!(
            "nothing to accept: rule `{rule}` misses no exports; if it finds too many, `quorate \
             status` names their hosts\n"
        ),
    };
    Ok(Completed::text(text))
}

fn choose(
    mut all: Vec<Explained>,
    args: &ExplainArgs,
) -> Result<(Vec<Explained>, bool), CommandError> {
    if let Some(from) = &args.from {
        all.retain(|one| one.from == *from);
    }
    let Some(resource) = &args.resource else { return Ok((all, false)) };
    let has_id = |one: &Explained| format!("{}[{}]", one.kind, one.name) == *resource;
    if all.iter().any(has_id) {
        all.retain(has_id);
    } else {
        all.retain(|one| one.name == *resource);
    }
    if all.is_empty() {
        let of = args.from.as_ref().map(|from| format!(" by {from}")).unwrap_or_default();
        let next = "list all exports with `quorate exports list`";
        return Err(CommandError::failed(format!("{resource} is not exported{of}; {next}")));
    }
    Ok((all, true))
}

/// With `steps_of`, only the exports of that name need their steps.
fn explain_agent(which: &Which, steps_of: Option<&str>) -> Result<Vec<Explained>, CommandError> {
    let question = match steps_of {
        Some(name) => socket::explain_question(name),
        None => socket::question(Topic::Collect, false),
    };
    let (_, answer) = which.send(&question).map_err(CommandError::failed)?;
    serde_json::from_str(&answer)
        .map_err(|why| CommandError::failed(format!("{}: {why}", super::UNEXPECTED_ANSWER)))
}

/// Asks the agent of `host` why it does or does not collect each export.
fn explain_host(
    connection: &Connection,
    host: &str,
    steps_of: Option<&str>,
) -> Result<Vec<Explained>, CommandError> {
    if let Target::Agent(_) = connection.target()? {
        let status = connection.which.answer(Topic::Status).map_err(CommandError::failed)?;
        if Status::parse(&status).is_ok_and(|status| status.host == host) {
            return explain_agent(&connection.which, steps_of);
        }
    }
    block_on(Hosts::ask_one(connection, host, &Query::Collect)).map_err(|error| {
        CommandError::failed(format!(
            "cannot get the collect rules of {host}; pass that host's graph file with --graph, or \
             run this command on {host}. Cause: {}",
            error.sentence
        ))
    })
}

/// Applies the collect rules of a graph file to the current exports.
fn explain_current_exports(
    connection: &Connection,
    graph: &Path,
    host: &str,
) -> Result<Vec<Explained>, CommandError> {
    let text = request::exports(connection)?;
    let mut site = document::parse(&text)
        .map_err(|why| CommandError::failed(format!("{}: {why}", super::UNEXPECTED_ANSWER)))?;
    let known = |answer| match answer {
        Answer::Hosts(hosts) => Some(hosts),
        _ => None,
    };
    let hosts = request::read(connection, &Request::Hosts).ok().and_then(known).unwrap_or_default();
    for row in hosts {
        let HostRow { host, labels, decommissioned, .. } = row;
        if let Ok(host) = HostName::parse(&host) {
            site.hosts.insert(host, HostInfo { labels, decommissioned, ..HostInfo::default() });
        }
    }
    let policy = match request::read(connection, &Request::Policy) {
        Ok(Answer::Policy(PolicyView { policy: Some(policy), .. })) => {
            Policy::decode(policy.to_string().as_bytes())
        }
        _ => Policy::Absent,
    };
    let all =
        Request::Exports { from: None, channel: None, kind: None, name: None, in_full: false };
    let proved = match request::read(connection, &all) {
        Ok(Answer::Exports(found)) => {
            found.rows.iter().filter(|row| row.proved).map(|row| row.revision).min()
        }
        _ => None,
    };
    apply_rules(&site, graph, host, (&policy, proved))
}

fn explain_files(exports: &Path, graph: &Path, host: &str) -> Result<Vec<Explained>, CommandError> {
    let text = quorate_agent::graph_file::read::read(exports).map_err(CommandError::failed)?;
    let site = document::parse(&text)
        .map_err(|why| CommandError::failed(format!("{}: {why}", exports.display())))?;
    apply_rules(&site, graph, host, (&Policy::Absent, None))
}

/// Applies the collect rules of a graph file to these exports.
///
/// `proved` is a store revision at which etcd authentication was already enabled. From that
/// revision on, etcd has verified every writer. So an export counts as authenticated if its
/// revision is at least `proved`.
fn apply_rules(
    site: &ExportsDocument,
    graph: &Path,
    host: &str,
    (policy, proved): (&Policy, Option<i64>),
) -> Result<Vec<Explained>, CommandError> {
    let me =
        HostName::parse(host).map_err(|why| CommandError::failed(format!("--on {host}: {why}")))?;
    let labels = site.hosts.get(&me).map(|one| one.labels.clone()).unwrap_or_default();
    let me = ThisHost { labels, facts: BTreeMap::new(), ..ThisHost::new(me) };
    let known = || Listed::named(&Which::default(), Some(me.host.clone()));
    let (program, _) = check::program(graph, || Ok(Listed { me: me.clone(), ..known()? }))?;
    let (hosts, policy) = (site.hosts.clone(), policy.clone());
    let place = Arc::new(OperatorSettings {
        complete: true,
        hosts,
        policy,
        proved,
        ..OperatorSettings::default()
    });
    Ok(trace::explain(Input::new(&Arc::new(program), &me, &place, &site.exports), &[]))
}
