//! `quorate cluster auth` manages etcd authentication. When authentication is enabled, each host
//! can write only its own keys.

use std::collections::BTreeSet;

use clap::Subcommand;

use super::{EXIT_CODES, issue};
use crate::cli::connection::Connection;
use crate::cli::flags::{Flag, Shared as _};
use crate::cli::outcome::{CommandResult, Completed};
use crate::cli::request;
use quorate_cluster::time;
use quorate_exchange::exports::requests::{Answer, AuthRow, AuthVerb, Request};

const EXAMPLES: &str = "\
Examples:
  quorate cluster auth status   show whether authentication is enabled, and what
                                each host may export
  quorate cluster auth enable   let each host write only its own data
  quorate cluster auth enable --channel vhosts
                                also allow exports to the channel `vhosts`
  quorate cluster auth disable  let every host with a certificate write all data

Run these commands on a voter, or on a machine that is logged in. The commands work only if the \
cluster uses its built-in certificate authority (CA). With authentication, etcd identifies each \
host by the name in its certificate, so one host cannot pretend to be another.

When you enable authentication, each host publishes its exports again under its own etcd user, so \
that other hosts can be sure which host an export comes from. The export policy \
(`quorate exports policy`) defines what each host may export. Dangerous kinds of resources, such \
as `exec`, need an `allow` rule in that policy.

`enable` also saves a certificate for etcdctl in the state directory. This certificate expires \
together with the host's certificate. To renew the etcdctl certificate, run `enable` again.";

/// Arguments of `cluster auth`.
#[derive(clap::Args)]
#[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub(super) struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Show whether authentication is enabled, and what each host can export
    #[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
    Status(Ask),
    /// Enable authentication
    #[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
    Enable {
        /// Also let hosts publish exports in this channel (a named group of exports). Channels that
        /// are already in use, or named in the export policy, are allowed automatically
        #[arg(long, value_name = "CHANNEL")]
        channel: Vec<String>,
        #[command(flatten)]
        ask: Ask,
    },
    /// Create a long-lived login for a CI job, and print it
    Issue(issue::Args),
    /// Revoke a login, and all logins that were created from that login
    #[command(after_help = format!(
        "Examples:\n  quorate cluster auth revoke ann-laptop\n\nThe command also invalidates all \
         join tokens that were created from a logged-in machine, even if that machine used a \
         different login.\n\n{EXIT_CODES}"
    ))]
    Revoke {
        /// Name of the login, as listed by `quorate cluster auth status`
        name: String,
        #[command(flatten)]
        ask: Ask,
    },
    /// Disable authentication
    #[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
    Disable(Ask),
}

#[derive(clap::Args)]
struct Ask {
    #[arg(shared = Flag::Json)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let (verb, asked) = match &args.verb {
        Verb::Status(ask) => (AuthVerb::Status, ask),
        Verb::Enable { channel, ask } => {
            let channels: BTreeSet<String> = channel.iter().cloned().collect();
            (AuthVerb::Enable { channels }, ask)
        }
        Verb::Issue(args) => return issue::run(args),
        Verb::Revoke { name, ask } => (AuthVerb::Revoke { name: name.clone() }, ask),
        Verb::Disable(ask) => (AuthVerb::Disable, ask),
    };
    let Answer::Auth(row) = request::ask(&asked.connection, &Request::Auth(verb))? else {
        return Err(super::unexpected());
    };
    if let Some(warning) = &row.warning {
        super::tell_line(&format!("warning: {warning}"));
    }
    if asked.json { Completed::json(&row) } else { Ok(Completed::text(text(&row))) }
}

fn text(row: &AuthRow) -> String {
    let mut lines = Vec::new();
    lines.push(match (row.on, &row.by, row.at) {
        (true, Some(by), Some(at)) => {
            format!("etcd authentication enabled at {} from host {by}", time::date_to_minute(at))
        }
        (true, ..) => "etcd authentication enabled".to_owned(),
        (false, ..) => "etcd authentication disabled: every client with a certificate can export \
                        as any host"
            .to_owned(),
    });
    if let (true, Some(revision), None) = (row.on, row.proved, &row.warning) {
        lines.push(format!("exports written since store revision {revision} are authenticated"));
    }
    if !row.certificate.is_empty() {
        lines.push(format!("certificate and key for etcdctl: {}", row.certificate.join(", ")));
    }
    for (host, grants) in &row.grants {
        let user = if row.users.iter().any(|user| user == host) { "" } else { " (no etcd user)" };
        let grants = if grants.is_empty() { "nothing".to_owned() } else { grants.join(" ") };
        let verb = if row.on { "may export" } else { "would be allowed to export" };
        lines.push(format!("{host}{user} {verb} {grants}"));
    }
    if !row.deployers.is_empty() {
        lines
            .push(format!("deployers (may deploy without an agent): {}", row.deployers.join(", ")));
    }
    if !row.readers.is_empty() {
        lines.push(format!("readers (may read without an agent): {}", row.readers.join(", ")));
    }
    if let Some(why) = &row.obstacle {
        lines.push(format!("cannot change authentication on this host: {why}"));
    }
    lines.iter().map(|line| super::plain(line) + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn auth_status_shows_state_and_grants() {
        let off = AuthRow {
            grants: [("h1".to_owned(), vec!["default/file".to_owned()])].into(),
            obstacle: Some("no key".into()),
            ..AuthRow::default()
        };
        let output = text(&off);
        assert!(output.starts_with("etcd authentication disabled: "), "{output}");
        assert!(
            output.contains("h1 (no etcd user) would be allowed to export default/file\n"),
            "{output}"
        );
        assert!(output.ends_with("authentication on this host: no key\n"), "{output}");
        let on = AuthRow {
            on: true,
            by: Some("h1".into()),
            at: Some(0),
            proved: Some(88),
            users: vec!["h1".into(), "root".into()],
            certificate: vec!["/x/operator.crt".into()],
            obstacle: None,
            ..off
        };
        let output = text(&on);
        assert!(
            output.contains(" from host h1\nexports written since store revision 88 are"),
            "{output}"
        );
        assert!(
            output.contains("certificate and key for etcdctl: /x/operator.crt\nh1 may export "),
            "{output}"
        );
    }
}
