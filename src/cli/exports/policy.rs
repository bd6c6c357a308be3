//! `quorate exports policy` shows, checks, sets and clears the policy for exports.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use clap::Subcommand;

use super::counted;
use crate::cli::check;
use crate::cli::confirmation::Confirmation;
use crate::cli::connection::Connection;
use crate::cli::flags::{Flag, Shared as _};
use crate::cli::request::{EXIT_CODES, document, read as read_site};
use crate::cli::settings::SettingsChange;
use quorate_base::ident::HostName;
use quorate_base::spec::rule::PolicyRule;
use quorate_exchange::exports::operator_settings::policy::{self, Policy};
use quorate_exchange::exports::records::record::shown;
use quorate_exchange::exports::requests::listing::Row;
use quorate_exchange::exports::requests::{Answer, PolicyView, Request};
use quorate_exchange::exports::{Address, HostInfo, OperatorSettings};
use quorate_fleet::CommandError;
use quorate_kinds::kind::{self, Power};
use quorate_site::yaml;

const EXAMPLES: &str = "\
Examples:
  quorate exports policy set policy.yaml
  quorate exports policy check policy.yaml  list what this policy would deny
  quorate exports policy show > policy.yaml
  quorate exports policy clear

Example of a policy file:
  rules:
  - deny: {kinds: [file], names: [\"secret-*\"]}
  - allow: {hosts: [\"web*\"], kinds: [file, kv], channels: [default]}
  - allow: {hosts: {labels: {role: deploy}}, kinds: [exec]}
  - deny: {}

This example forbids files whose names start with `secret-`. The web hosts may export other files \
and shared values (`kv` resources), but only in the channel `default`. A channel is a named group \
of exports. Hosts with the label role=deploy may export commands.

The first matching rule decides whether an export is allowed. All conditions of a rule are \
optional, so `deny: {}` matches every export. No collect rule can override the policy, whatever \
the rule lists in its own `allow`.

";

/// What `show` prints without a policy. It is the start of a policy file.
const NO_POLICY: &str = "\
# no policy: hosts may export all resource kinds except those that run programs or change the \
system, such as exec
# To allow such a kind, pass a file like this to `quorate exports policy set`:
# rules:
# - allow: {hosts: [\"web*\"], kinds: [line]}
";

/// The text after the options in the help.
fn after_help() -> String {
    let powerful = kind::exportable().filter(|kind| kind.power() == Power::Powerful);
    let powerful: Vec<String> = powerful.map(|kind| format!("`{}`", kind.name())).collect();
    format!(
        "{EXAMPLES}By default, hosts may not export these kinds: {}. To permit one of these kinds, \
         add an `allow` rule. All other kinds are allowed unless a rule denies them. A new policy \
         replaces the old one, on both exporting and collecting hosts. A site undoes what it has \
         collected of a denied export. `set` asks for confirmation before it empties a collect \
         rule of a deployed site, or violates the rule's `min` or `max_drop`.\n\n{EXIT_CODES}",
        powerful.join(", ")
    )
}

/// Arguments of `exports policy`.
#[derive(clap::Args)]
#[command(after_help = after_help())]
pub(in crate::cli) struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Print the policy as YAML
    #[command(after_help = format!("Examples:\n  quorate exports policy show\n\n{EXIT_CODES}"))]
    Show(Ask),
    /// Test a policy against the current exports, without setting it
    #[command(after_help = after_help())]
    Check(WithFile),
    /// Set the policy
    #[command(after_help = after_help())]
    Set {
        #[command(flatten)]
        args: WithFile,
        #[command(flatten)]
        consent: Confirmation,
    },
    /// Remove the policy
    #[command(after_help = format!("Examples:\n  quorate exports policy clear\n\n{EXIT_CODES}"))]
    Clear {
        #[command(flatten)]
        ask: Ask,
        #[command(flatten)]
        consent: Confirmation,
    },
}

#[derive(clap::Args)]
struct Ask {
    #[arg(shared = Flag::Json)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(clap::Args)]
struct WithFile {
    /// Policy file in YAML; `-` reads standard input
    file: PathBuf,
    #[command(flatten)]
    ask: Ask,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> Result<String, CommandError> {
    match &args.verb {
        Verb::Show(ask) => show(ask),
        Verb::Check(args) => check(args),
        Verb::Set { args, consent } => replace(Some(read(&args.file)?), &args.ask, consent),
        Verb::Clear { ask, consent } => replace(None, ask, consent),
    }
}

/// Sets the policy, or removes it.
fn replace(
    rules: Option<Vec<PolicyRule>>,
    ask: &Ask,
    consent: &Confirmation,
) -> Result<String, CommandError> {
    let policy = rules.as_ref().and_then(|all| serde_json::from_slice(&policy::encode(all)).ok());
    let edit =
        |site: &mut OperatorSettings| site.policy = rules.map_or(Policy::Absent, Policy::Rules);
    let change = SettingsChange { connection: &ask.connection, consent, json: ask.json };
    change.make(edit, vec![Request::SetPolicy { policy }])
}

/// Reads the policy rules from a file, and prints any mistakes in that file.
fn read(file: &Path) -> Result<Vec<PolicyRule>, CommandError> {
    let (name, text) = if file == Path::new("-") {
        let mut text = String::new();
        let read = std::io::stdin().take(1 << 20).read_to_string(&mut text);
        read.map_err(|why| CommandError::failed(format!("cannot read standard input: {why}")))?;
        ("-".to_owned(), text)
    } else {
        let text = quorate_agent::graph_file::read::read(file).map_err(CommandError::failed)?;
        (file.display().to_string(), text)
    };
    let (rules, found) = yaml::policy(&text);
    check::print(&name, &text, &found);
    rules.ok_or_else(CommandError::already_printed)
}

fn show(ask: &Ask) -> Result<String, CommandError> {
    let Answer::Policy(view) = read_site(&ask.connection, &Request::Policy)? else {
        return Err(CommandError::unexpected());
    };
    if ask.json {
        return document(&serde_json::json!({"v": 1, "policy": view}));
    }
    let PolicyView { policy, unreadable, .. } = view;
    match (policy, unreadable) {
        (_, Some(why)) => Err(CommandError::failed(format!(
            "cannot read the policy ({why}); hosts collect no new exports until you set a valid \
             one with `quorate exports policy set`"
        ))),
        (Some(policy), None) => match Policy::decode(policy.to_string().as_bytes()) {
            Policy::Rules(rules) => Ok(yaml::policy_text(&rules)),
            _ => Err(CommandError::unexpected()),
        },
        (None, None) => Ok(NO_POLICY.to_owned()),
    }
}

/// Shows which current exports a policy would reject.
fn check(args: &WithFile) -> Result<String, CommandError> {
    let rules = read(&args.file)?;
    let count = rules.len();
    let judge = Policy::Rules(rules).judge().map_err(CommandError::failed)?;
    let connection = &args.ask.connection;
    let all =
        Request::Exports { from: None, channel: None, kind: None, name: None, in_full: false };
    let Answer::Exports(listing) = read_site(connection, &all)? else {
        return Err(CommandError::unexpected());
    };
    let Answer::Hosts(hosts) = read_site(connection, &Request::Hosts)? else {
        return Err(CommandError::unexpected());
    };
    let hosts = hosts.into_iter().filter_map(|row| {
        let info = HostInfo { labels: row.labels, ..HostInfo::default() };
        Some((HostName::parse(&row.host).ok()?, info))
    });
    let hosts: std::collections::BTreeMap<HostName, HostInfo> = hosts.collect::<BTreeMap<_, _>>();
    let mut denied = Vec::new();
    for row in &listing.rows {
        let Ok(from) = HostName::parse(&row.from) else { continue };
        let labels = hosts.get(&from).map(|info| info.labels.clone()).unwrap_or_default();
        let (channel, kind, name) = (row.channel.clone(), row.kind.clone(), row.name.clone());
        let ruling = judge.ruling(&Address { channel, kind, from, name }, &labels);
        if let policy::Ruling::Denied(rule) = ruling {
            denied.push((row, rule));
        }
    }
    let exports = listing.rows.len();
    if args.ask.json {
        let one = |(row, rule): &(&Row, usize)| {
            serde_json::json!({"from": row.from, "channel": row.channel, "kind": row.kind,
                "name": row.name, "rule": rule})
        };
        let denied: Vec<_> = denied.iter().map(one).collect();
        return document(&serde_json::json!({
            "v": 1, "rules": count, "exports": exports, "denied": denied
        }));
    }
    let line = |(row, rule): &(&Row, usize)| {
        let (kind, name) = (shown(&row.kind), shown(&row.name));
        format!("{kind}[{name}] from {}: would be denied by rule {rule}\n", row.from)
    };
    let mut text: String = denied.iter().map(line).collect();
    let (rules, exports) = (counted(count, "rule"), counted(exports, "export"));
    text.push_str(&format!("{rules}; {} of {exports} would be denied\n", denied.len()));
    Ok(text)
}
