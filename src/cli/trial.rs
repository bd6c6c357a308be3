//! What `quorate test` and `quorate dev` share: the choice of nodes, and the bundle in which
//! `quorate-book` gets a site.
//!
//! A bundle is one line of JSON with the plan, and then a tar archive with the directories `site`,
//! `old` and `secrets`. The same files always give the same bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use serde_json::{Value as Json, json};

use super::apply::{program_of, program_with_sources};
use super::cluster::token::parse_label;
use super::inventory::{self, Listed};
use quorate_base::facts::Facts;
use quorate_base::ident::HostName;
use quorate_base::stderr::tell;
use quorate_fleet::CommandError;
use quorate_fleet::ask::plain;
use quorate_fleet::deploy::source;
use quorate_kinds::builtin;
use quorate_site::expand::Story;
use quorate_template::matching::ThisHost;

/// A container gets no longer host name, and a name server answers for no longer label.
const NODE_NAME_MAX: usize = 63;

// A doc comment would replace the help of the commands.
#[derive(clap::Args)]
pub(super) struct NodeFlags {
    /// Allow containers that run systemd. Such containers are less isolated, so the site's commands
    /// could take control of this machine
    #[arg(long, required = true)]
    allow_systemd: bool,
    /// Let the containers change their own addresses, routes and firewalls
    ///
    /// If your site sets up a firewall, the firewall must allow ports 2379 to 2381 from
    /// 10.91.0.0/16, so that the containers can reach each other. Test the firewall from another
    /// container, because the ports that `quorate dev` forwards bypass the firewall. With this
    /// flag, the button "Cut off" in the browser needs `nft` and `tc` on this machine.
    #[arg(long)]
    pub(super) allow_net_admin: bool,
    /// A host to start, with its labels
    #[arg(long, value_name = "NAME[,KEY=VALUE...]", value_parser = parse_host)]
    host: Vec<ThisHost>,
    /// Take the hosts from this file, which contains the output of `quorate host list --json`. If
    /// several hosts have the same resources, only one of them starts
    #[arg(long, value_name = "FILE", conflicts_with = "host")]
    hosts: Option<PathBuf>,
    /// Use the content of FILE for the secret NAME, instead of a dummy value
    #[arg(long, value_name = "NAME=FILE", value_parser = parse_secret)]
    secret: Vec<(String, PathBuf)>,
    /// Let the containers reach other networks, such as the internet. The containers can install
    /// the site's Debian packages even without this flag
    #[arg(long)]
    pub(super) online: bool,
    /// Do not look for this package in Debian, because it comes from a repository that the site
    /// adds
    #[arg(long, value_name = "NAME")]
    foreign_package: Vec<String>,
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

/// A host with the facts that its node will probably have.
pub(super) fn as_node(me: ThisHost) -> Listed {
    let mut facts = quorate_agent::facts::read().to_json();
    facts["os"] = "debian".into();
    facts["os_version"] = "13".into();
    facts["os_codename"] = "trixie".into();
    facts["os_like"] = json!(["debian"]);
    facts["ip"] = "192.0.2.1".into();
    facts["addresses"] = json!({"eth0": "192.0.2.1"});
    Listed { me, facts: Facts::from_json(&facts) }
}

impl NodeFlags {
    /// The nodes of `--host` or `--hosts`. `None` without these flags.
    pub(super) fn chosen(&self, site: &Path) -> Result<Option<Vec<Listed>>, CommandError> {
        let Some(file) = &self.hosts else {
            let nodes = self.host.iter().cloned().map(as_node);
            return Ok((!self.host.is_empty()).then(|| nodes.collect()));
        };

        let mut lists = BTreeSet::new();
        let mut nodes = Vec::new();
        for host in inventory::of_file(file).map_err(CommandError::failed)? {
            let resources = program_of(site, &host)?.resources;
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
        Ok(Some(nodes))
    }
}

/// What the nodes need.
pub(super) struct Bundle<'a> {
    flags: &'a NodeFlags,
    nodes: &'a [Listed],
    /// The content of each file, and its permissions.
    files: BTreeMap<String, (Vec<u8>, u32)>,
    /// Each package, with the file and the line that name it.
    packages: BTreeMap<String, String>,
    secrets: BTreeSet<String>,
}

impl<'a> Bundle<'a> {
    pub(super) fn new(flags: &'a NodeFlags, nodes: &'a [Listed]) -> Result<Self, CommandError> {
        let names = BTreeSet::from_iter(nodes.iter().map(|node| node.me.host.as_str()));
        if names.len() != nodes.len() || !(1..=30).contains(&nodes.len()) {
            return Err(CommandError::usage("a test needs 1 to 30 hosts with different names"));
        }
        if let Some(name) = names.iter().find(|name| name.len() > NODE_NAME_MAX) {
            return Err(CommandError::failed(format!(
                "cannot start the host {name}: the name of a container has at most \
                 {NODE_NAME_MAX} characters; shorten it, or choose other hosts with --host"
            )));
        }

        Ok(Bundle {
            flags,
            nodes,
            files: BTreeMap::new(),
            packages: BTreeMap::new(),
            secrets: BTreeSet::new(),
        })
    }

    /// Checks the site at `path`, and adds it as the directory `name`. `show_notes` gets the lines
    /// about files that are left out. Returns the roles that no node uses.
    pub(super) fn add(
        &mut self,
        name: &str,
        path: &Path,
        show_notes: fn(String),
    ) -> Result<BTreeSet<String>, CommandError> {
        let nodes = self.nodes;
        let mut notes = String::new();
        let source = source::read(path, nodes.iter().map(|node| &node.me.host), false, &mut notes);
        show_notes(notes);
        let source = source?;
        let directory = &source.directory;
        for file in directory.paths() {
            let bytes = directory.read(file).unwrap_or_default().to_vec();
            self.files.insert(format!("{name}/{file}"), (bytes, directory.mode(file)));
        }

        let sites = source.sites();
        for secret in sites.values().flat_map(|site| site.secrets()) {
            let text = match self.flags.secret.iter().find(|(name, _)| *name == secret.variable) {
                Some((_, file)) => std::fs::read(file)
                    .map_err(CommandError::of(format!("read {}", file.display())))?,
                None if sites
                    .values()
                    .flat_map(|site| site.secret_maps())
                    .any(|it| it == secret) =>
                {
                    return Err(CommandError::usage(format!(
                        "the secret {0} holds a map; put its keys with test values into a file, \
                         and pass --secret {0}=FILE",
                        secret.variable
                    )));
                }
                None => format!("dummy-{}", secret.variable).into_bytes(),
            };
            self.files.insert(format!("secrets/{name}/{}", secret.path), (text, 0o644));
            self.secrets.insert(secret.variable.clone());
        }

        let roles = directory.paths().filter_map(quorate_site::expand::role_of_path);
        let mut unused: BTreeSet<String> = roles.map(plain).collect();
        for node in nodes {
            let (program, sources) = program_with_sources(path, node)?;
            for package in program.resources.iter().filter(|resource| resource.id.kind() == "pkg") {
                let (file, _, span) = sources.locate(package.place(None));
                self.packages.insert(package.id.name().to_owned(), format!("{file}:{}", span.line));
            }

            let site = directory.graph_file(&node.me.host).and_then(|file| sites.get(file));
            unused.retain(|role| {
                let story =
                    site.map(|site| site.explain(node.host(), Some(&format!("role:{role}"))));
                !matches!(story, Some(Ok(Story::Resources(found))) if !found.is_empty())
            });
        }
        Ok(unused)
    }

    /// `plan` has the keys that only one command needs.
    pub(super) fn encode(mut self, mut plan: Json) -> Result<Vec<u8>, CommandError> {
        for (name, _) in &self.flags.secret {
            if !self.secrets.contains(name) {
                let sentence = format!("--secret {name}: the site has no such secret");
                return Err(CommandError::usage(sentence));
            }
        }
        self.packages.retain(|name, _| !self.flags.foreign_package.contains(name));
        if !self.secrets.is_empty() {
            self.packages.insert("age".to_owned(), "for the secrets".to_owned());
        }

        let hosts = self.nodes.iter().map(|node| (node.me.host.as_str(), &node.me.labels));
        plan["v"] = 1.into();
        plan["hosts"] = json!(hosts.collect::<BTreeMap<_, _>>());
        plan["packages"] = self.packages.keys().cloned().collect();
        plan["package_places"] = json!(self.packages);
        let untested = builtin::all().iter().filter(|kind| !kind.conduct.runs_in_container);
        plan["untested_kinds"] = untested.map(|kind| kind.name()).collect();
        self.append_files(format!("{plan}\n").into()).map_err(CommandError::of("pack the site"))
    }

    fn append_files(&self, start: Vec<u8>) -> io::Result<Vec<u8>> {
        let mut archive = tar::Builder::new(start);
        for (path, (bytes, mode)) in &self.files {
            let mut header = tar::Header::new_gnu();
            header.set_size(bytes.len() as u64);
            header.set_mode(*mode);
            archive.append_data(&mut header, path, &bytes[..])?;
        }
        archive.into_inner()
    }
}
