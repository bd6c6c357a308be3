//! `quorate exports` shows and removes exports, and manages the export policy.

use std::path::PathBuf;

use clap::Subcommand;

use super::agents::Which;
use super::listing::{now_ms, span};
use super::message_codes::{self, PUBLISHING};
use super::request::{EXIT_CODES, ask, document, table};
use crate::cli::connection::Connection;
use crate::cli::flags::{Flag, Shared as _};
use crate::cli::outcome::{CommandResult, Completed};
use quorate_base::ident::counted;
use quorate_exchange::exports::records::record::{sealed_to, shown};
use quorate_exchange::exports::requests::listing::Row;
use quorate_exchange::exports::requests::{Answer, Listing, Request};
use quorate_fleet::CommandError;

mod diff;
mod policy;

const EXAMPLES: &str = "\
Examples:
  quorate exports list               list all exports, including expired ones
  quorate exports list --json        print the current exports as input for
                                     `quorate collect explain --exports FILE`
  quorate exports get 'file[vhost]'  show all details of an export
  quorate exports diff site.yaml     compare a file with this host's exports
  quorate exports purge --gone       remove the expired exports of offline hosts
  quorate exports policy set policy.yaml
                                     restrict the exports of each host";

/// Arguments of `exports`.
#[derive(clap::Args)]
#[command(after_help = format!("{EXAMPLES}\n\n{}\n{EXIT_CODES}", message_codes::help(PUBLISHING)))]
pub(super) struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// List the exports of all hosts
    #[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
    List {
        /// Show only the exports of HOST
        #[arg(long, value_name = "HOST")]
        from: Option<String>,
        /// Show only exports in this channel (a named group of exports)
        #[arg(long)]
        channel: Option<String>,
        /// Show only exports of this kind
        #[arg(long)]
        kind: Option<String>,
        /// Print the current exports and their fields as one JSON document
        #[arg(shared = Flag::Json)]
        json: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Show all exports with the given kind and name
    #[command(after_help = format!(
        "Examples:\n  quorate exports get 'file[vhost]' --from web1\n\n{EXIT_CODES}"
    ))]
    Get {
        /// The export, as KIND[NAME]
        export: String,
        /// Show only the exports of HOST
        #[arg(long, value_name = "HOST")]
        from: Option<String>,
        #[arg(shared = Flag::Json)]
        json: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Show how a graph file would change the exports of this host
    #[command(after_help = format!(
        "Examples:\n  quorate exports diff site.yaml\n\nThe command connects to an agent, and \
         uses that agent's host name and labels to evaluate the file.\n\n{EXIT_CODES}"
    ))]
    Diff {
        /// Graph file
        file: PathBuf,
        #[arg(shared = Flag::Json)]
        json: bool,
        #[command(flatten)]
        which: Which,
    },
    /// Remove the exports of offline hosts from the cluster
    #[command(after_help = format!(
        "Examples:\n  quorate exports purge --gone --dry-run\n  quorate exports purge --from \
         web9\n\nOther hosts normally keep the files that they collected from these exports. Such \
         a file is deleted only if the collect rule has `gone: remove`, or if the file's \
         directory has `purge: true`.\n\n{EXIT_CODES}"
    ))]
    Purge {
        /// Remove the exports that `quorate exports list` shows as `gone` or `host removed`
        #[arg(long, required_unless_present = "from", conflicts_with = "from")]
        gone: bool,
        /// Remove all exports of HOST, even those that never expire (`lifetime: permanent`)
        #[arg(long, value_name = "HOST")]
        from: Option<String>,
        /// Only show what would be removed
        #[arg(shared = Flag::DryRun)]
        dry_run: bool,
        #[arg(shared = Flag::Json)]
        json: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Show or change the policy that limits what each host may export
    Policy(policy::Args),
}

/// The output if there are no exports.
pub(super) const NO_EXPORTS: &str =
    "no host exports anything; to export a resource, add `export: true` to it\n";

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let text = match &args.verb {
        Verb::List { from: None, channel: None, kind: None, json: true, connection } => {
            // This output can be passed to `quorate collect explain --exports`.
            super::request::exports(connection).map(|answer| answer + "\n")
        }
        Verb::List { from, channel, kind, json, connection } => {
            let request = Request::Exports {
                from: from.clone(),
                channel: channel.clone(),
                kind: kind.clone(),
                name: None,
                in_full: *json,
            };
            super::request::read(connection, &request).and_then(listing).and_then(|listing| {
                match json {
                    true => document(&serde_json::json!({"v": 1, "exports": listing})),
                    false => Ok(render_table(&listing, now_ms())),
                }
            })
        }
        Verb::Get { export, from, json, connection } => {
            get(connection, export, from.as_deref(), *json)
        }
        Verb::Diff { file, json, which } => diff::run(which, file, *json),
        Verb::Purge { from, dry_run, json, connection, .. } => {
            purge(connection, from.as_deref(), *dry_run, *json)
        }
        Verb::Policy(args) => policy::run(args),
    };
    text.map(Completed::text)
}

fn request_listing(connection: &Connection, request: &Request) -> Result<Listing, CommandError> {
    listing(super::request::read(connection, request)?)
}

fn listing(answer: Answer) -> Result<Listing, CommandError> {
    match answer {
        Answer::Exports(listing) => Ok(listing),
        _ => Err(CommandError::unexpected()),
    }
}

fn get(
    connection: &Connection,
    export: &str,
    from: Option<&str>,
    json: bool,
) -> Result<String, CommandError> {
    let parts = export.strip_suffix(']').and_then(|rest| rest.split_once('['));
    let Some((kind, name)) = parts else {
        return Err(CommandError::failed(format!("write KIND[NAME] instead of `{export}`")));
    };
    let (from_host, kind) = (from.map(str::to_owned), Some(kind.to_owned()));
    let request = Request::Exports {
        from: from_host,
        channel: None,
        kind,
        name: Some(name.to_owned()),
        in_full: true,
    };
    let found = request_listing(connection, &request)?;
    if found.rows.is_empty() {
        let of = from.map(|from| format!(" by {from}")).unwrap_or_default();
        let next = "list all exports with `quorate exports list`";
        return Err(CommandError::failed(format!("{export} is not exported{of}; {next}")));
    }
    match json {
        true => document(&serde_json::json!({"v": 1, "exports": found})),
        false => Ok(found.rows.iter().map(|row| render_details(row, now_ms())).collect()),
    }
}

/// Formats all details of one export.
fn render_details(row: &Row, now_ms: u64) -> String {
    let id = format!("{}[{}]", shown(&row.kind), shown(&row.name));
    let mut lines = vec![
        format!("{id} from {}: {}", row.from, state(row)),
        format!("  channel   {}", shown(&row.channel)),
        format!("  to        {}", to(row)),
        format!("  lifetime  {}", row.life),
        format!(
            "  revision  {}, {} old, {} bytes, {}",
            row.revision,
            age(row, now_ms),
            row.bytes,
            if row.proved { "authenticated" } else { "not authenticated" }
        ),
    ];
    for (key, value) in &row.labels {
        lines.push(format!("  label     {}: {}", shown(key), shown(value)));
    }
    if !row.sealed.is_empty() {
        let fields: Vec<String> = row.sealed.iter().map(|field| shown(field)).collect();
        lines.push(format!("  sealed    {}", fields.join(", ")));
    }
    for (key, value) in row.fields.iter().flatten() {
        lines.push(format!("  field     {}: {}", shown(key), shown(&value.to_string())));
    }
    lines.join("\n") + "\n"
}

fn state(row: &Row) -> String {
    let why = row.why.as_deref().map(|why| format!(" ({})", shown(why))).unwrap_or_default();
    let sealed = match row.sealed.is_empty() {
        true => String::new(),
        false => format!(", {}", sealed_to(row.to.len())),
    };
    let state = if row.state == "decommissioned" { "host removed" } else { &row.state };
    format!("{state}{why}{sealed}")
}

/// Formats the time since the last change. The result is only accurate if the clocks of this host
/// and the exporting host agree.
fn age(row: &Row, now_ms: u64) -> String {
    let at = row.at.map(|at| at.saturating_mul(1_000));
    at.map_or_else(|| "-".to_owned(), |at| span(now_ms.saturating_sub(at)))
}

fn to(row: &Row) -> String {
    if row.to.is_empty() { "nobody".to_owned() } else { shown(&row.to.join(",")) }
}

fn auth(row: &Row) -> &'static str {
    if row.proved { "rbac" } else { "no" }
}

fn purge(
    connection: &Connection,
    from: Option<&str>,
    dry: bool,
    json: bool,
) -> Result<String, CommandError> {
    let request = Request::Purge { from: from.map(str::to_owned), dry };
    let Answer::Purged(listing) = ask(connection, &request)? else {
        return Err(CommandError::unexpected());
    };
    if json {
        return document(&serde_json::json!({"v": 1, "dry_run": dry, "purged": listing.rows}));
    }
    let word = if dry { "would be removed" } else { "removed" };
    let mut text: String = listing
        .rows
        .iter()
        .map(|row| format!("{}[{}] from {}\n", shown(&row.kind), shown(&row.name), row.from))
        .collect();
    text.push_str(&match listing.rows.len() {
        0 => "nothing to remove\n".to_owned(),
        n => format!("{} {word}\n", counted(n, "export")),
    });
    Ok(text)
}

fn render_table(listing: &Listing, now_ms: u64) -> String {
    if listing.rows.is_empty() {
        return NO_EXPORTS.to_owned();
    }
    let channels = listing.rows.iter().any(|row| row.channel != "default");
    let head = ["FROM", "KIND", "NAME", "TO", "LIFE", "STATE", "AGE", "REVISION", "SIZE", "AUTH"];
    let mut all = vec![head.map(str::to_owned)];
    for row in &listing.rows {
        let name = match channels {
            true => format!("{}/{}", row.channel, row.name),
            false => row.name.clone(),
        };
        let (revision, size) = (row.revision.to_string(), format!("{}B", row.bytes));
        let (state, age, to) = (state(row), age(row, now_ms), to(row));
        let cells = [
            row.from.as_str(),
            &row.kind,
            &name,
            &to,
            &row.life,
            &state,
            &age,
            &revision,
            &size,
            auth(row),
        ];
        all.push(cells.map(shown));
    }
    let mut hosts: Vec<&str> = listing.rows.iter().map(|row| row.from.as_str()).collect();
    hosts.dedup();
    let gone = listing.rows.iter().filter(|row| row.state == "gone").count();
    let (exports, hosts) = (counted(listing.rows.len(), "export"), counted(hosts.len(), "host"));
    let mut text = table(&all);
    text.push_str(&format!("{exports} from {hosts}, revision {}", listing.revision));
    if gone > 0 {
        text.push_str(&format!("; {gone} gone (remove with `quorate exports purge --gone`)"));
    }
    if channels {
        text.push_str("; names are shown as CHANNEL/NAME");
    }
    text + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(from: &str, name: &str, state: &str) -> Row {
        Row {
            from: from.into(),
            channel: "default".into(),
            kind: "file".into(),
            name: name.into(),
            to: vec!["lb*".into()],
            life: "session".into(),
            state: state.into(),
            revision: 7,
            at: Some(1_000),
            bytes: 312,
            ..Row::default()
        }
    }

    #[test]
    fn export_list_has_one_row_per_record() {
        let gone = Row { proved: true, at: None, to: Vec::new(), ..row("web2", "b\nc", "gone") };
        let listing = Listing { revision: 90, rows: vec![row("web1", "a", "live"), gone] };
        let wanted = "FROM  KIND  NAME  TO      LIFE     STATE  AGE  REVISION  SIZE  AUTH\nweb1  \
             file  a     lb*     session  live   2m   7         312B  no\nweb2  file  \
             b\u{fffd}c   nobody  session  gone   -    7         312B  rbac\n2 exports from 2 \
             hosts, revision 90; 1 gone (remove with `quorate exports purge --gone`)\n";
        assert_eq!(render_table(&listing, 1_120_000), wanted);
        assert_eq!(render_table(&Listing::default(), 0), NO_EXPORTS);
        let secret = Row { channel: "keys".into(), ..row("web1", "a", "live") };
        let text = render_table(&Listing { revision: 1, rows: vec![secret] }, 0);
        assert!(text.contains("keys/a") && text.contains("shown as CHANNEL/NAME"), "{text}");
    }

    #[test]
    fn single_export_is_shown_with_all_details() {
        let fields = serde_json::json!({"content": "x\u{1b}y"}).as_object().cloned();
        let denied = Row {
            why: Some("policy rule 2".into()),
            labels: std::collections::BTreeMap::from([("role".into(), "web".into())]),
            fields,
            ..row("web1", "a", "denied")
        };
        assert_eq!(
            render_details(&denied, 1_005_000),
            "file[a] from web1: denied (policy rule 2)\n  channel   default\n  to        lb*\n  \
             lifetime  session\n  revision  7, 5s old, 312 bytes, not authenticated\n  \
             label     role: web\n  field     content: \"x\\u001by\"\n"
        );
    }
}
