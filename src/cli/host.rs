//! `quorate host` lists, labels and decommissions hosts. `add`, `remove` and `jobs` have its other
//! verbs.

use std::collections::{BTreeMap, BTreeSet};

use clap::Subcommand;

use super::confirmation::Confirmation;
use super::flags::{Flag, Shared as _};
use super::outcome::{CommandResult, Completed};
use super::request::{EXIT_CODES, document, read, request_change, table};
use super::settings::SettingsChange;
use super::{add, jobs, remove};
use crate::cli::connection::Connection;
use quorate_base::colour::{Palette, Tone};
use quorate_base::ident::HostName;
use quorate_cluster::leader::eligible::check_vote_label;
use quorate_cluster::time;
use quorate_exchange::exports::OperatorSettings;
use quorate_exchange::exports::records::record::shown;
use quorate_exchange::exports::requests::{Answer, HostRow, Request};
use quorate_fleet::CommandError;
use quorate_template::matching::Globs;

const EXAMPLES: &str = "\
Examples:
  quorate host add ssh://admin@web1     set up web1, and add it to the cluster
  quorate host remove web1              remove web1 from the cluster
  quorate host reboot --on all          reboot one host after the other
  quorate host list                     show each host's state and labels
  quorate host label web1 role=web dc-  set the label `role` and remove `dc`
  quorate host label web1 quorate/vote=no
                                        do not let web1 be a voter

By default, any host of a cluster can change any label. After `quorate cluster auth enable`, you \
can change labels only on a host that runs etcd, or with a login that may deploy. An agent without \
a cluster loses its labels when it restarts.

Labels in a site:
  hosts: {labels: {role: web}}       apply a resource only on web hosts
  to: {labels: {role: web}}          export a resource only to web hosts
  where: {host_labels: {role: web}}  collect only exports from web hosts
  {{ me.labels.role }}               use this host's label in a template

The label quorate/vote controls which hosts can be voters, which count towards etcd's quorum. A \
host with quorate/vote=no stops being a voter. If any host has quorate/vote=yes, only hosts with \
that label get a vote.";

/// Arguments of `host`.
#[derive(clap::Args)]
#[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub(super) struct Args {
    #[command(subcommand)]
    verb: Verb,
}

const LIST_HELP: &str = "\
Examples:
  quorate host list --json

STATE is `present` if the host's agent is connected to the cluster. Otherwise, it is `offline`, \
followed by the time when the host was last seen. A host that you have removed or locked out is \
shown as `removed`. The column SEAL shows `key` if the host can receive encrypted exports.

Keys of a host in the JSON output:
  host, labels:   name and labels of the host
  present:        true if its agent runs, or stopped in the last minute
  last_seen:      when an offline host was last seen, in seconds since 1970
  decommissioned: true if the host was removed
  exports:        number of its exports
  sealable:       true if it can receive encrypted exports
  facts:          properties such as its address, once its agent reports them
  language:       the newest version of the site format that its agent supports";

#[derive(Subcommand)]
enum Verb {
    /// Set up servers over ssh, and add them to the cluster
    Add(Box<add::Args>),
    /// Remove a host from the cluster permanently, and stop its agent
    Remove(Box<remove::Args>),
    /// Do a rolling reboot of hosts, without losing the quorum
    Reboot(Box<jobs::Reboot>),
    /// Do a rolling upgrade of quorate or etcd, without losing the quorum
    Upgrade(Box<jobs::Upgrade>),
    /// List all hosts with their labels
    #[command(after_help = format!("{LIST_HELP}\n\n{EXIT_CODES}"))]
    List {
        #[arg(shared = Flag::Json)]
        json: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Set labels of hosts (KEY=VALUE) or remove them (KEY-)
    #[command(after_help = format!(
        "Examples:\n  quorate host label web1 role=web zone=a  set the labels `role` and `zone`\n  \
         quorate host label web1 zone-            remove the label `zone`\n  \
         quorate host label db1 'web*' env=prod   label several hosts\n\n\
         If a label deselects an export, the collecting hosts undo what they have made of it. The \
         command asks for confirmation before it empties a collect rule of a deployed site, or \
         violates the rule's `min` or `max_drop`.\n\n\
         {EXIT_CODES}"
    ))]
    Label {
        /// The host, or a pattern such as web*
        host: String,
        /// KEY=VALUE sets a label, and KEY- removes it. You can name more hosts before the labels
        #[arg(required = true, value_name = "LABEL")]
        labels: Vec<String>,
        #[command(flatten)]
        consent: Confirmation,
        #[arg(shared = Flag::Json)]
        json: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Mark a host as removed without stopping its agent, or let it back in with --undo
    #[command(after_help = format!(
        "Examples:\n  quorate host decommission web9\n  quorate host decommission web9 \
         --undo\n\nThis command is one part of `quorate host remove`, which you should normally \
         use instead. Decommissioning marks the host as removed, but does not stop its agent, \
         which still applies deploys. To lock out a stolen host, use `quorate cluster \
         expel`.\n\nThe host loses its vote, its facts are deleted, and its certificate is no \
         longer renewed. Its agent stops publishing exports and writing shared values (`kv` \
         resources) to etcd. If authentication is enabled, etcd rejects all of the host's writes. \
         Other hosts stop collecting its exports, whatever their rules expect, and a site \
         undoes the collected resources.\n\n{EXIT_CODES}"
    ))]
    Decommission {
        /// The host
        host: String,
        /// Let a removed host back into the cluster. Its revoked certificates stay revoked
        #[arg(long)]
        undo: bool,
        #[arg(shared = Flag::Json)]
        json: bool,
        #[command(flatten)]
        connection: Connection,
    },
}

/// A label's key and its new value. `None` removes the label.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Change(String, Option<String>);

fn parse_label_change(text: &str) -> Result<Change, String> {
    match (text.split_once('='), text.strip_suffix('-')) {
        (Some((key, value)), _) if !key.is_empty() => {
            check_vote_label(key, value).map_err(|why| why.to_string())?;
            Ok(Change(key.to_owned(), Some(value.to_owned())))
        }
        (None, Some(key)) if !key.is_empty() => Ok(Change(key.to_owned(), None)),
        _ => Err("write KEY=VALUE to set a label, or KEY- to remove it".to_owned()),
    }
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let text = match &args.verb {
        Verb::List { json, connection } => list(connection, *json),
        Verb::Add(args) => return add::run(args),
        Verb::Remove(args) => return remove::run(args),
        Verb::Reboot(args) => return jobs::reboot(args),
        Verb::Upgrade(args) => return jobs::upgrade(args),
        Verb::Label { host, labels, consent, json, connection } => {
            label(&SettingsChange { connection, consent, json: *json }, host, labels)
        }
        Verb::Decommission { host, undo, json, connection } => {
            let request = Request::Decommission { host: host.clone(), undo: *undo };
            request_change(connection, &request, *json)
        }
    };
    text.map(Completed::text)
}

/// Returns the hosts that names and patterns select. A name needs no host yet.
fn selected(connection: &Connection, words: &[&str]) -> Result<BTreeSet<String>, CommandError> {
    let mut hosts = BTreeSet::new();
    for &word in words {
        if !word.contains(['*', '?', '[', '{']) {
            hosts.extend(word.split(',').map(str::to_owned));
            continue;
        }
        let pattern =
            Globs::new(&[word.to_owned()]).map_err(|why| CommandError::failed(why.to_string()))?;
        let Answer::Hosts(rows) = read(connection, &Request::Hosts)? else {
            return Err(CommandError::unexpected());
        };
        let found =
            rows.into_iter().filter(|row| !row.decommissioned && pattern.matches(&row.host));
        let found: Vec<String> = found.map(|row| row.host).collect();
        if found.is_empty() {
            let why = format!("{} matches no host; see `quorate host list`", shown(word));
            return Err(CommandError::failed(why));
        }
        hosts.extend(found);
    }
    Ok(hosts)
}

fn label(
    change: &SettingsChange<'_>,
    host: &str,
    words: &[String],
) -> Result<String, CommandError> {
    let is_host = |word: &&String| !word.contains('=') && !word.ends_with('-');
    let (more, labels) =
        words.split_at(words.iter().take_while(is_host).count().min(words.len() - 1));
    let usage = |word: &str, why| CommandError {
        code: super::EXIT_USAGE,
        sentence: format!("invalid label `{}`: {why}", shown(word)),
    };
    let labels = labels.iter().map(|word| parse_label_change(word).map_err(|why| usage(word, why)));
    let labels: Vec<Change> = labels.collect::<Result<_, _>>()?;
    let set: BTreeMap<String, String> = labels
        .iter()
        .filter_map(|Change(key, value)| Some((key.clone(), value.clone()?)))
        .collect();
    let gone = labels.iter().filter(|Change(_, value)| value.is_none());
    let unset: Vec<String> = gone.map(|Change(key, _)| key.clone()).collect();
    if let Some(both) = unset.iter().find(|key| set.contains_key(*key)) {
        return Err(CommandError::failed(format!(
            "cannot set and remove the label `{both}` at the same time"
        )));
    }
    let words: Vec<&str> = [host].into_iter().chain(more.iter().map(String::as_str)).collect();
    let hosts = selected(change.connection, &words)?;
    let edit = |site: &mut OperatorSettings| {
        // The agent rejects an invalid name.
        for host in hosts.iter().filter_map(|host| HostName::parse(host).ok()) {
            let labels = &mut site.hosts.entry(host).or_default().labels;
            labels.extend(set.clone());
            labels.retain(|key, _| !unset.contains(key));
        }
    };
    let request = |host| Request::Label { host, set: set.clone(), unset: unset.clone() };
    change.make(edit, hosts.iter().cloned().map(request).collect())
}

fn list(connection: &Connection, json: bool) -> Result<String, CommandError> {
    let Answer::Hosts(hosts) = read(connection, &Request::Hosts)? else {
        return Err(CommandError::unexpected());
    };
    match json {
        true => document(&serde_json::json!({"v": 1, "hosts": hosts})),
        false if hosts.is_empty() => {
            Ok("no host has exports or labels; set a label with `quorate host label HOST \
                KEY=VALUE`\n"
                .to_owned())
        }
        false => Ok(render_table(&hosts)),
    }
}

fn render_table(hosts: &[HostRow]) -> String {
    let mut rows = vec![["HOST", "STATE", "EXPORTS", "SEAL", "LABELS"].map(str::to_owned)];
    for one in hosts {
        let state = match one.last_seen {
            _ if one.decommissioned => "removed".to_owned(),
            Some(at) => format!("offline, {}", time::last_seen(at)),
            None if one.present => "present".to_owned(),
            None => "offline".to_owned(),
        };
        let labels: Vec<String> =
            one.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let labels = if labels.is_empty() { "-".to_owned() } else { labels.join(" ") };
        let seal = if one.sealable { "key" } else { "-" };
        let exports = one.exports.to_string();
        let tone = match one.last_seen {
            _ if one.decommissioned => Tone::Changed,
            None if one.present => Tone::Good,
            _ => Tone::Bad,
        };
        let state = Palette::stdout().paint(tone, state);
        rows.push([shown(&one.host), state, exports, seal.to_owned(), shown(&labels)]);
    }
    table(&rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_arguments_set_or_remove_a_label() {
        let given = |key: &str, value: &str| Change(key.into(), Some(value.into()));
        for (text, wanted) in [
            ("role=web", Some(given("role", "web"))),
            ("role=", Some(given("role", ""))),
            ("a=b=c-", Some(given("a", "b=c-"))),
            ("role-", Some(Change("role".into(), None))),
            ("quorate/vote=false", None),
            ("quorate/voter-", Some(Change("quorate/voter".into(), None))),
            ("role", None),
            ("=web", None),
            ("-", None),
        ] {
            assert_eq!(parse_label_change(text).ok(), wanted, "{text}");
        }
    }

    #[test]
    fn host_list_is_a_table() {
        let web1 = HostRow {
            host: "web1".into(),
            present: true,
            exports: 2,
            labels: BTreeMap::from([("role".into(), "w\u{1b}b".into())]),
            ..HostRow::default()
        };
        let db1 = HostRow { host: "db1".into(), decommissioned: true, ..HostRow::default() };
        assert_eq!(
            render_table(&[db1, web1]),
            "HOST  STATE    EXPORTS  SEAL  LABELS\n\
             db1   removed  0        -     -\n\
             web1  present  2        -     role=w\u{fffd}b\n"
        );
    }
}
