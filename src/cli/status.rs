//! `quorate status` shows what the agent of this host is doing.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::Write as _;
use std::process::ExitCode;

use serde_json::Value;

use super::agents::Which;
use super::listing::{self, Filter};
use super::watch;
use crate::agent::requests::socket::Topic;
use crate::ident::counted;

const EXAMPLES: &str = "\
Examples:
  quorate status                 show the state of this host
  quorate status --wide          also show a table of all resources
  quorate status --failed        list only resources that failed or are blocked
  quorate status --resource 'file[/etc/*'
                                 list only resources that match the pattern
  quorate status --watch         show the state again after each change
  quorate status --json --watch  print one line of JSON after each change

Main keys of the JSON output:
  host, role:  name of this host, and its role in the cluster
  converged:   true if nothing is running or pending
  health:      `ok`, or `degraded` if the exchange of exports has a problem
  messages:    errors and warnings about exports
  graph.name:  name of the running graph
  graph.file:  path of the graph file
  graph.error: why the graph file was rejected
  resources:   one entry for each resource

Main keys of a resource:
  id:            KIND[NAME]
  state:         `pending`, `running`, `ok`, `would-change`, `failed` or
                 `blocked`
  error:         why the resource failed
  blocked_by:    the resources that block this one
  outcome:       what the last run changed, or would have changed
  from:          the hosts that export the resource
  next_retry_ms: the time of the next retry, in Unix milliseconds
  retries_left:  how many retries remain, or null if they are unlimited

Exit codes:
  0  the host is healthy
  1  no agent is running
  1  a resource has failed or is blocked
  1  this host cannot apply a collected export, or cannot publish an export
  1  the graph file was rejected
  2  invalid command line

With --watch, the command exits with 0 after ctrl-c, and with 1 if the agent stops.";

/// The maximum number of reasons to show for a host that has not converged.
const MAX_OBSTACLES: usize = 3;

/// Arguments of `status`.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    #[command(flatten)]
    which: Which,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
    /// Print the status again after each change, until ctrl-c
    #[arg(long, short)]
    watch: bool,
    /// Also list all resources
    #[arg(long)]
    wide: bool,
    /// List only resources whose id (KIND[NAME]) matches PATTERN; `*` matches any text
    #[arg(long, value_name = "PATTERN")]
    resource: Option<String>,
    /// List only resources that failed or are blocked
    #[arg(long)]
    failed: bool,
}

/// The output options.
pub(super) struct View {
    pub(super) json: bool,
    pub(super) wide: bool,
    filter: Filter,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> ExitCode {
    let filter = Filter { pattern: args.resource.clone(), failed: args.failed };
    let view = View { json: args.json, wide: args.wide || filter.is_set(), filter };
    let found = args.which.find(Topic::Status);
    let (folder, text) = match found {
        Ok(found) => found,
        Err(failure) => {
            super::print_error(failure);
            return ExitCode::from(super::EXIT_FAILED);
        }
    };
    if args.watch {
        return watch::run(&folder, &view);
    }
    let Ok(status) = serde_json::from_str::<Value>(&text) else {
        super::print_error(super::UNEXPECTED_ANSWER);
        return ExitCode::from(super::EXIT_FAILED);
    };
    let shown = view.show(&status, listing::now_ms());
    let written = super::exit_after(std::io::stdout().write_all(shown.as_bytes()));
    if written != ExitCode::SUCCESS {
        return written;
    }
    let refused = status["graph"]["error"].is_string();
    let bad =
        refused || is_degraded(&status) || count(&status, "failed") + count(&status, "blocked") > 0;
    if bad { ExitCode::from(super::EXIT_FAILED) } else { ExitCode::SUCCESS }
}

impl View {
    /// Formats a status, with a final line break.
    pub(super) fn show(&self, status: &Value, now_ms: u64) -> String {
        if self.json {
            let mut status = status.clone();
            self.filter.apply(&mut status);
            return format!("{status}\n");
        }
        let mut out = render(status);
        if self.wide {
            out.push_str(&listing::render(status, &self.filter, now_ms));
        }
        out
    }
}

fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap_or("-")
}

fn count(status: &Value, state: &str) -> usize {
    resources(status).filter(|one| one["state"] == state).count()
}

fn resources(status: &Value) -> impl Iterator<Item = &Value> {
    status["resources"].as_array().into_iter().flatten()
}

/// Formats a status for users, with one fact per line.
fn render(status: &Value) -> String {
    let mut out = String::new();
    let mut line = |key: &str, value: String| {
        // Replace control characters. Otherwise, text from another host could send escape sequences
        // to the terminal or insert line breaks.
        let value = value.replace(char::is_control, "\u{fffd}");
        // Writing to a string cannot fail.
        let _written = writeln!(out, "{key:<10} {value}");
    };
    line("host", text(status, "host").to_owned());
    let reason = status["reason"].as_str().map(|why| format!(" ({why})")).unwrap_or_default();
    line("role", format!("{}{reason}", text(status, "role")));
    if let Some(cluster) = status.get("cluster").filter(|one| !one.is_null()) {
        line("cluster", cluster_line(cluster));
        for member in cluster["members"].as_array().into_iter().flatten() {
            line("member", member_line(member));
        }
        if let Some(note) = cluster["note"].as_str() {
            line("note", note.to_owned());
        }
    }
    let graph = &status["graph"];
    let deploy = &status["deploy"];
    let file = match (graph["file"].as_str(), deploy["id"].as_u64()) {
        (Some(file), _) => format!(" from {file}"),
        (None, Some(id)) => format!(" from deploy {id}"),
        (None, None) => String::new(),
    };
    line("graph", format!("{}{file}", text(graph, "name")));
    if let Some(error) = graph["error"].as_str() {
        line("", format!("graph file rejected, the previous graph keeps running: {error}"));
    } else if let Some(why) = deploy["rejected"]["why"].as_str() {
        line("", format!("deploy {} rejected: {why}", deploy["rejected"]["id"]));
    }
    let deploys = deploys(status);
    if !deploys.is_empty() {
        line("deploys", deploys);
    }
    if let Some(state @ ("syncing" | "stale")) = status["store"]["state"].as_str() {
        line("store", format!("{state}: exports of other hosts may be missing or outdated"));
    }
    line("resources", summary(status));
    for one in resources(status).filter(|one| one["error"].is_string()) {
        line("", format!("{} {}: {}", text(one, "id"), text(one, "state"), text(one, "error")));
    }
    for one in resources(status).filter(|one| one["changed_back"].is_number()) {
        let (id, times) = (text(one, "id"), &one["changed_back"]);
        line(
            "",
            format!(
                "{id} had to be corrected {times} times in a row: something else keeps changing it"
            ),
        );
    }
    for one in resources(status).filter(|one| one["state"] == "blocked") {
        let by: Vec<&str> =
            one["blocked_by"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        line("", format!("{} waits for {}", text(one, "id"), by.join(", ")));
    }
    if status["exports"].as_u64().unwrap_or(0) + status["collected"].as_u64().unwrap_or(0) > 0 {
        line(
            "exchange",
            format!("{} exported, {} collected", status["exports"], status["collected"]),
        );
    }
    for message in status["messages"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        line("", message.to_owned());
    }
    if is_degraded(status) {
        let what = match status["held"].as_u64().unwrap_or(0) {
            0 => "the store was replaced or went back to older data".to_owned(),
            1 => "1 export not applied or not published".to_owned(),
            n => format!("{n} exports not applied or not published"),
        };
        line("health", format!("degraded: {what}"));
    }
    line("converged", if status["converged"] == true { "yes" } else { "no" }.to_owned());
    convergence_obstacles(status).into_iter().for_each(|what| line("", what));
    out
}

/// Lists which hosts run which deploy, newest deploy first. For example, `3: h1 h2, 2: h3` means
/// that h1 and h2 run deploy 3, and h3 runs deploy 2.
fn deploys(status: &Value) -> String {
    let mut hosts: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
    for (host, id) in status["deploys"].as_object().into_iter().flatten() {
        hosts.entry(id.as_u64().unwrap_or_default()).or_default().push(host);
    }
    let one = |(id, hosts): (&u64, &Vec<&str>)| match id {
        0 => format!("none: {}", hosts.join(" ")),
        id => format!("{id}: {}", hosts.join(" ")),
    };
    // If no host runs a deploy, return an empty string, so that the status shows no line about
    // deploys.
    let some = hosts.keys().any(|id| *id > 0);
    if some { hosts.iter().rev().map(one).collect::<Vec<_>>().join(", ") } else { String::new() }
}

/// Returns the first few reasons why the host has not converged.
fn convergence_obstacles(status: &Value) -> Vec<String> {
    let all = status["waits_for"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let mut all: Vec<String> = all.map(str::to_owned).collect();
    let more = all.len().saturating_sub(MAX_OBSTACLES);
    all.truncate(MAX_OBSTACLES);
    if more > 0 {
        all.push(format!("and {more} more; `quorate status --wide` shows all resources"));
    }
    all
}

/// Whether the agent reports a problem with exports. For example, the agent could not publish an
/// export, or did not apply a collected export.
fn is_degraded(status: &Value) -> bool {
    status["health"] == "degraded"
}

fn cluster_line(cluster: &Value) -> String {
    let members = cluster["members"].as_array().map_or(&[][..], Vec::as_slice);
    let voters = members.iter().filter(|one| one["role"] == "voter").count();
    let up = members.iter().filter(|one| one["role"] == "voter" && one["up"] == true).count();
    // After a restart, the agent does not know the desired number of voters until the cluster has a
    // quorum.
    let wanted = cluster["desired"].as_u64().map(|n| format!(", desired {n}")).unwrap_or_default();
    format!("{up} of {} up{wanted}, leader {}", counted(voters, "voter"), text(cluster, "leader"))
}

fn member_line(member: &Value) -> String {
    let client = member["client"][0].as_str().unwrap_or("-");
    let state = if member["up"] == true { "up" } else { "down" };
    let leader = if member["leader"] == true { ", leader" } else { "" };
    format!("{} {} {state}{leader}, {client}", text(member, "host"), text(member, "role"))
}

fn summary(status: &Value) -> String {
    const STATES: [&str; 6] = ["ok", "would-change", "running", "pending", "failed", "blocked"];
    let parts: Vec<String> = STATES
        .iter()
        .map(|state| (count(status, state), state))
        .filter(|(n, _)| *n > 0)
        .map(|(n, state)| format!("{n} {state}"))
        .collect();
    if parts.is_empty() { "none".to_owned() } else { parts.join(", ") }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn status_shows_the_errors_of_failed_resources() {
        let shown = render(&json!({
            "host": "h1", "role": "standalone", "graph": {"name": "site", "file": "/x.yaml"},
            "converged": true, "resources": [
                {"id": "file[/a/b]", "state": "failed",
                 "error": "the directory /a/ does not exist"},
                {"id": "noop[n]", "state": "ok"}]}));
        assert_eq!(
            shown,
            "host       h1\nrole       standalone\ngraph      site from /x.yaml\n\
             resources  1 ok, 1 failed\n           \
             file[/a/b] failed: the directory /a/ does not exist\nconverged  yes\n"
        );
    }

    #[test]
    fn status_shows_conflicting_exports_after_convergence() {
        let held = "XC01 file[motd] is left unchanged, because the exports from web1 and \
                    web2 differ in content";
        let shown = render(&json!({
            "host": "h1", "converged": true, "health": "degraded", "held": 1,
            "messages": [held], "resources": []}));
        let end = "\nhealth     degraded: 1 export not applied or not published\n\
            converged  yes\n";
        assert!(shown.contains(held) && shown.ends_with(end), "{shown}");
    }

    #[test]
    fn status_shows_pending_work_and_repeated_changes() {
        let shown = render(&json!({
            "host": "h1", "converged": false, "waits_for": ["a", "b", "c", "d", "e"],
            "resources": [{"id": "kv[k]", "state": "ok", "changed_back": 12}]}));
        assert!(
            shown.contains(
                "kv[k] had to be corrected 12 times in a row: something else keeps changing it"
            ),
            "{shown}"
        );
        let end =
            "\nconverged  no\n           a\n           b\n           c\n           and 2 more; ";
        assert!(shown.contains(end), "{shown}");
    }

    #[test]
    fn status_shows_which_host_runs_which_deploy() {
        let shown = render(&json!({
            "host": "h1", "graph": {"name": "site", "file": null}, "converged": true,
            "deploy": {"follows": true, "id": 2, "rejected": {"id": 3, "why": "no kind `x`"}},
            "deploys": {"h1": 2, "h2": 3, "h3": 2, "h4": 0}}));
        let wanted = "graph      site from deploy 2\n           deploy 3 rejected: no kind `x`\n\
                      deploys    3: h2, 2: h1 h3, none: h4\n";
        assert!(shown.contains(wanted), "{shown}");
    }

    #[test]
    fn status_of_another_version_is_still_shown() {
        assert!(render(&json!({"v": 9})).starts_with("host       -\n"));
    }
}
