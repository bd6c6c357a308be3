//! `quorate test` reads a site, and hands it to `quorate-book site`, which has the containers.
//!
//! That program gets one line of JSON with the plan, and then a tar archive with the directories
//! `site`, `old` and `secrets`.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io::{self, Seek as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;

use super::apply::program_of;
use super::cluster::token::parse_label;
use super::flags::{Flag, Shared as _};
use super::inventory::{self, Listed};
use super::outcome::CommandResult;
use super::request::CommandError;
use crate::fleet::ask::plain;
use crate::fleet::deploy::source;
use crate::stderr::tell;
use quorate_base::collections::CollectMap as _;
use quorate_base::facts::Facts;
use quorate_base::ident::HostName;
use quorate_site::expand::Story;
use quorate_template::matching::ThisHost;

const HELP: &str = "\
Examples:
  quorate test site/ --allow-systemd --host web1,role=web --host db1
  quorate test site/ --allow-systemd --hosts hosts.json --from old/

Each host becomes a container with Debian 13. That needs Docker or Podman, and the package \
quorate-book. The stages are:
  converge  each host applies the site without a failure
  again     after a restart of the nodes, nothing changes
  verify    tests/HOST.sh of the site succeeds on that host, if it exists

`sysctl`, `mount` and `hostname` resources only report what they would change.

Exit codes:
  0    all stages have passed
  1    the site has a mistake, or a stage has failed
  2    invalid command line
  3    quorate-book, the container engine or a package is missing
  130  interrupted";

/// Arguments of `test`.
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub(super) struct Args {
    /// The directory of the site
    site: PathBuf,
    /// Allow containers with systemd. The site's commands could control this machine from there
    #[arg(long, required = true)]
    allow_systemd: bool,
    /// Let the nodes change their own addresses, routes and firewalls
    #[arg(long)]
    allow_net_admin: bool,
    /// A host to test, with its labels
    #[arg(long, value_name = "NAME[,KEY=VALUE...]", value_parser = parse_host)]
    #[arg(required_unless_present = "hosts")]
    host: Vec<ThisHost>,
    /// Test one host for each distinct list of resources in this output of `quorate host list
    /// --json`
    #[arg(long, value_name = "FILE", conflicts_with = "host")]
    hosts: Option<PathBuf>,
    /// Deploy this older site first
    #[arg(long, value_name = "DIR")]
    from: Option<PathBuf>,
    /// Give a secret the text of this file, instead of a dummy text
    #[arg(long, value_name = "NAME=FILE", value_parser = parse_secret)]
    secret: Vec<(String, PathBuf)>,
    /// Let the nodes reach other networks
    #[arg(long)]
    online: bool,
    /// Do not look for this package in Debian, because the site adds its source
    #[arg(long, value_name = "NAME")]
    foreign_package: Vec<String>,
    /// Keep the nodes afterwards, until `quorate-book clean`
    #[arg(long)]
    keep: bool,
    /// Also write the results as JUnit XML
    #[arg(long, value_name = "FILE")]
    junit: Option<String>,
    #[arg(shared = Flag::Json)]
    json: bool,
}

fn parse_host(text: &str) -> Result<ThisHost, String> {
    let mut parts = text.split(',');
    let name = HostName::parse(parts.next().unwrap_or_default()).map_err(|why| why.to_string())?;
    Ok(ThisHost {
        labels: parts.map(parse_label).collect::<Result<_, _>>()?,
        ..ThisHost::new(name)
    })
}

fn parse_secret(text: &str) -> Result<(String, PathBuf), &'static str> {
    text.split_once('=').map(|(name, file)| (name.into(), file.into())).ok_or("write NAME=FILE")
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let Err(error) = args.hand_over();
    Err(error)
}

/// What the nodes need.
#[derive(Default)]
struct Luggage {
    /// The content of each file, and whether it is executable.
    files: BTreeMap<String, (Vec<u8>, bool)>,
    packages: BTreeSet<String>,
    secrets: BTreeSet<String>,
}

/// A host with the facts that its node will probably have.
fn as_node(me: ThisHost) -> Listed {
    let mut facts = crate::agent::facts::read().to_json();
    facts["os"] = "debian".into();
    facts["os_version"] = "13".into();
    facts["os_codename"] = "trixie".into();
    facts["os_like"] = json!(["debian"]);
    facts["ip"] = "192.0.2.1".into();
    facts["addresses"] = json!({"eth0": "192.0.2.1"});
    Listed { me, facts: Facts::from_json(&facts) }
}

impl Args {
    fn nodes(&self) -> Result<Vec<Listed>, CommandError> {
        let Some(file) = &self.hosts else {
            return Ok(self.host.iter().cloned().map(as_node).collect());
        };
        let mut lists = BTreeSet::new();
        let mut nodes = Vec::new();
        for host in inventory::of_file(file).map_err(CommandError::failed)? {
            let resources = program_of(&self.site, &host)?.resources;
            if lists.insert(BTreeSet::from_iter(resources.into_iter().map(|resource| resource.id)))
            {
                let facts = host.facts.to_json();
                if facts["os"] != "debian" || facts["os_version"] != "13" {
                    tell(format_args!(
                        "warning: {} has no Debian 13, unlike its node\n",
                        host.me.host
                    ));
                }
                nodes.push(as_node(host.me));
            }
        }
        Ok(nodes)
    }

    /// Adds the site at `path` as the directory `name`. Returns the roles that no node uses.
    fn pack(
        &self,
        name: &str,
        path: &Path,
        nodes: &[Listed],
        luggage: &mut Luggage,
    ) -> Result<BTreeSet<String>, CommandError> {
        let mut notes = String::new();
        let source = source::read(path, nodes.iter().map(|node| &node.me.host), false, &mut notes);
        tell(notes);
        let source = source?;
        let directory = &source.directory;
        for file in directory.paths() {
            let bytes = directory.read(file).unwrap_or_default().to_vec();
            luggage.files.insert(format!("{name}/{file}"), (bytes, directory.is_executable(file)));
        }
        let sites = source.sites();
        for secret in sites.values().flat_map(|site| site.secrets()) {
            let text = match self.secret.iter().find(|(name, _)| *name == secret.variable) {
                Some((_, file)) => std::fs::read(file)
                    .map_err(CommandError::of(format!("read {}", file.display())))?,
                None => format!("dummy-{}", secret.variable).into_bytes(),
            };
            luggage.files.insert(format!("secrets/{name}/{}", secret.path), (text, false));
            luggage.secrets.insert(secret.variable.clone());
        }
        let roles = directory.paths().filter_map(quorate_site::expand::role_of_path);
        let mut unused: BTreeSet<String> = roles.map(plain).collect();
        for node in nodes {
            let resources = program_of(path, node)?.resources;
            let packages = resources.iter().filter(|resource| resource.id.kind() == "pkg");
            luggage.packages.extend(packages.map(|package| package.id.name().to_owned()));
            let site = directory.graph_file(&node.me.host).and_then(|file| sites.get(file));
            unused.retain(|role| {
                let story =
                    site.map(|site| site.explain(node.host(), Some(&format!("role:{role}"))));
                !matches!(story, Some(Ok(Story::Resources(found))) if !found.is_empty())
            });
        }
        Ok(unused)
    }

    /// Replaces this process, so that signals and the exit code need no passing on.
    fn hand_over(&self) -> Result<Infallible, CommandError> {
        let nodes = self.nodes()?;
        let hosts = nodes.iter().map(|node| (node.me.host.as_str(), &node.me.labels)).collect_map();
        if hosts.len() != nodes.len() || !(1..=30).contains(&nodes.len()) {
            return Err(CommandError::usage("a test needs 1 to 30 hosts with different names"));
        }
        let mut luggage = Luggage::default();
        let unused_roles = self.pack("site", &self.site, &nodes, &mut luggage)?;
        if let Some(old) = &self.from {
            self.pack("old", old, &nodes, &mut luggage)?;
        }
        if let Some((name, _)) =
            self.secret.iter().find(|(name, _)| !luggage.secrets.contains(name))
        {
            return Err(CommandError::usage(format!(
                "--secret {name}: the site has no such secret"
            )));
        }
        luggage.packages.retain(|name| !self.foreign_package.contains(name));
        luggage.packages.extend((!luggage.secrets.is_empty()).then(|| "age".to_owned()));
        let agent = std::env::current_exe().map_err(CommandError::of("find this program"))?;
        let plan = json!({
            "v": 1, "hosts": hosts, "packages": luggage.packages, "unused_roles": unused_roles,
            "has_old": self.from.is_some(), "online": self.online, "keep": self.keep,
            "junit": self.junit, "json": self.json,
        });
        let input =
            write_input(&plan, &luggage).map_err(CommandError::of("write a temporary file"))?;
        let beside = Some(agent.with_file_name("quorate-book")).filter(|path| path.exists());
        let mut command = Command::new(beside.unwrap_or("quorate-book".into()));
        command.arg("site").args(self.allow_systemd.then_some("--allow-systemd"));
        command.args(self.allow_net_admin.then_some("--allow-net-admin"));
        let why = command
            .arg("--agent")
            .arg(agent)
            .arg("--tests")
            .arg(self.site.join("tests"))
            .stdin(input)
            .exec();
        Err(CommandError::refused(format!(
            "cannot start quorate-book: {why}; install that package"
        )))
    }
}

/// The file has no name, so nothing is left of it afterwards.
fn write_input(plan: &serde_json::Value, luggage: &Luggage) -> io::Result<std::fs::File> {
    let mut file = tempfile::tempfile()?;
    writeln!(file, "{plan}")?;
    let mut archive = tar::Builder::new(file);
    for (path, (bytes, is_executable)) in &luggage.files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(if *is_executable { 0o755 } else { 0o644 });
        archive.append_data(&mut header, path, &bytes[..])?;
    }
    let mut file = archive.into_inner()?;
    file.rewind()?;
    Ok(file)
}
