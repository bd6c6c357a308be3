//! `quorate dev` hands its command line to `quorate-book dev`, which has the containers. After each
//! save, that program runs `quorate dev --pack` to check and read the site.
//!
//! Nothing here connects to an agent or a store, so the operator's login is never used.

mod typos;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use serde_json::json;

use self::typos::NamedHost;
use super::flags::{self, Flag, Shared as _};
use super::outcome::{CommandResult, Completed};
use super::trial::{Bundle, NodeFlags, as_node};
use super::{check, companion};
use quorate_base::ident::HostName;
use quorate_exchange::deploys::SITE_FILE;
use quorate_fleet::CommandError;
use quorate_fleet::deploy::source;
use quorate_site::expand::{self, Source};
use quorate_template::matching::ThisHost;

/// The hosts for a site that names none.
const PLAIN_HOSTS: [&str; 3] = ["h1", "h2", "h3"];
/// More nodes could overload a laptop, so the user must ask for them.
const DEFAULT_HOSTS_MAX: usize = 12;

const HELP: &str = "\
Examples:
  quorate dev --allow-systemd         run the site in this directory
  quorate dev site/ --allow-systemd --host web1,role=web --host db1

Each host runs as a container with Debian 13, so you need Docker or Podman, and the package \
quorate-book. By default, the command starts the hosts that the site names, or h1, h2 and h3 if \
the site names none. If the site names more than eight hosts, the command starts at most three \
hosts for each combination of groups and roles.

Whenever you save a file, the command checks the site and deploys it, without asking you to \
confirm destructive changes. If the check finds a mistake, the last good version keeps running. If \
a resource or a health check fails, the command shows the error, but does not roll back.

The containers' TCP ports are forwarded to 127.0.0.1, where every user of this machine can reach \
them. The command never touches a real cluster or an agent on this machine. Press Ctrl-C to remove \
the containers.

In the containers, `sysctl`, `mount` and `hostname` resources only report what they would change.

Exit codes:
  1    the containers did not start
  2    invalid command line
  3    quorate-book or the container engine is missing
  5    the port is in use
  130  interrupted";

/// Arguments of `dev`. `xtask/viewer/src/dev/mod.rs` must accept the same ones.
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub(super) struct Args {
    /// The directory of the site [default: the current directory]
    #[arg(value_name = "DIR")]
    site: Option<PathBuf>,
    #[command(flatten)]
    nodes: NodeFlags,
    /// Print the link to the dashboard, but do not open a browser
    #[arg(long)]
    no_open: bool,
    /// The port of the dashboard [default: a free port]
    #[arg(long)]
    port: Option<u16>,
    /// If you open the dashboard through a proxy, the proxy's URL [default: detected in a GitHub
    /// codespace]
    #[arg(long, value_name = "URL")]
    forwarded_url: Option<String>,
    /// Print one line of JSON for each result and each forwarded port
    #[arg(shared = Flag::Json)]
    json: bool,
    /// Only check the site, and print its bundle
    #[arg(long, hide = true)]
    pack: bool,
}

/// Runs the command. `words` is the command line without the name of the program.
pub(super) fn run(args: &Args, words: &[OsString]) -> CommandResult {
    let site = flags::site(args.site.as_deref())?;
    source::must_exist(&site).map_err(|error| CommandError::usage(error.sentence))?;
    if args.pack {
        return pack(&site, &args.nodes).map(Completed::bytes);
    }

    let agent = companion::agent()?;
    Err(companion::hand_over(|command| {
        command.args(words).env("QUORATE_AGENT", agent);
    }))
}

fn pack(site: &Path, flags: &NodeFlags) -> Result<Vec<u8>, CommandError> {
    let (nodes, warnings) = match flags.chosen(site)? {
        // The deploy warns about each name that matches none of these hosts.
        Some(nodes) => (nodes, Vec::new()),
        None => {
            let DefaultHosts { hosts, warnings } = default_hosts(site)?;
            (hosts.into_iter().map(as_node).collect(), warnings)
        }
    };
    let mut bundle = Bundle::new(flags, &nodes)?;
    // The notes would mostly be about the files of the open editor.
    bundle.add("site", site, drop)?;
    bundle.encode(json!({"warnings": warnings}))
}

/// The hosts that start without `--host`.
struct DefaultHosts {
    hosts: Vec<ThisHost>,
    /// One line for each name that is probably misspelt.
    warnings: Vec<String>,
}

/// Derives hosts from the names of the graph files, and from the groups and selectors of the site.
fn default_hosts(site: &Path) -> Result<DefaultHosts, CommandError> {
    let mut hosts = Vec::new();
    let mut names = Vec::new();
    for file in check::graph_files(site) {
        if file != site && !file.ends_with(SITE_FILE) {
            let name = file.file_stem().unwrap_or_default().to_string_lossy();
            let Ok(host) = HostName::parse(&name) else { continue };
            hosts.push(ThisHost::new(host));
            let place = file.display().to_string();
            names.push(NamedHost { name: name.into_owned(), place, is_in_group: false });
            continue;
        }

        let named = hosts_in(&file, &mut names)?;
        if named.is_empty() {
            hosts.extend(PLAIN_HOSTS.into_iter().flat_map(HostName::parse).map(ThisHost::new));
        }
        hosts.extend(named);
    }

    let mut seen = BTreeSet::new();
    hosts.retain(|me| seen.insert(me.host.clone()));
    if hosts.len() > DEFAULT_HOSTS_MAX {
        let count = hosts.len();
        let sentence = format!("the site would need {count} nodes; choose some hosts with --host");
        return Err(CommandError::usage(sentence));
    }
    Ok(DefaultHosts { hosts, warnings: typos::warnings(names) })
}

/// The hosts to start for a site. Adds the names of all its hosts to `names`.
fn hosts_in(file: &Path, names: &mut Vec<NamedHost>) -> Result<Vec<ThisHost>, CommandError> {
    let text = check::read_graph(file).map_err(CommandError::usage)?;
    if !expand::is_site(&text) {
        return Ok(Vec::new());
    }

    let reading = check::read_source(file, Some(text)).map_err(CommandError::failed)?;
    let Some(source) = &reading.source else {
        check::print_in(&file.display().to_string(), &reading.sources, &reading.findings);
        return Err(CommandError::already_printed());
    };
    let hosts = source.trial_hosts();
    names.extend(names_in(source, &hosts));
    Ok(hosts)
}

/// The names of the hosts that stand for patterns and labels, and then those that the site writes.
fn names_in(source: &Source, hosts: &[ThisHost]) -> Vec<NamedHost> {
    let mut terms = Vec::from_iter(source.host_terms());
    terms.retain(|(term, ..)| HostName::parse(term).is_ok());
    terms.sort_by_key(|(.., span)| *span);
    let members: BTreeSet<&str> =
        source.groups().flat_map(|(_, patterns)| patterns).map(String::as_str).collect();

    let mut names = Vec::new();
    for ThisHost { host, .. } in hosts {
        if terms.iter().all(|(term, ..)| *term != host.as_str()) {
            let place = SITE_FILE.to_owned();
            names.push(NamedHost { name: host.to_string(), place, is_in_group: true });
        }
    }
    for (term, _, span) in terms {
        let place = source.sources().place(span);
        names.push(NamedHost { name: term.to_owned(), place, is_in_group: members.contains(term) });
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_hosts_cover_groups_labels_and_graph_files() {
        let labelled = "resources: {noop: [{name: a, hosts: {labels: {role: db}}}]}";
        for (file, text, wanted) in [
            (SITE_FILE, "", "h1 h2 h3"),
            (SITE_FILE, "groups: {web: ['*']}", "h1 h2 h3"),
            (SITE_FILE, "groups: {web: ['web*'], lb: [lb1, 'lb*']}", "lb1 web1 web2"),
            (SITE_FILE, "groups: {web: [a, b, c, d]}", "a b c d"),
            (SITE_FILE, "groups: {web: [a, b, c, d, e, f, g, h, i], small: [e]}", "a b c e"),
            (SITE_FILE, labelled, "db1"),
            (SITE_FILE, &format!("groups: {{old: [db1]}}\n{labelled}"), "db1 db2"),
            ("mail.yaml", "", "mail"),
        ] {
            let site = tempfile::tempdir().unwrap();
            let text = format!("language: 3\ngraph: g\n{text}\n");
            std::fs::write(site.path().join(file), &text).unwrap();

            let hosts = default_hosts(site.path()).map_err(|error| error.sentence).unwrap().hosts;
            let names = Vec::from_iter(hosts.iter().map(|me| me.host.as_str()));
            assert_eq!(names.join(" "), wanted, "{text}");
        }
    }

    #[test]
    fn misspelt_host_is_named_with_its_line() {
        for members in ["web1", "'web*'"] {
            let site = tempfile::tempdir().unwrap();
            let text = format!(
                "language: 3\ngraph: g\nresources: {{noop: [{{name: a, hosts: [wbe1]}}]}}\n\
                 groups: {{web: [{members}]}}\n"
            );
            std::fs::write(site.path().join(SITE_FILE), text).unwrap();

            let found = default_hosts(site.path()).map_err(|error| error.sentence).unwrap();
            let [warning] = &found.warnings[..] else { panic!("{:?}", found.warnings) };
            assert!(warning.contains("site.yaml:3: `wbe1`"), "{warning}");
            assert!(warning.ends_with("did you mean `web1`?"), "{warning}");
        }
    }
}
