//! `quorate apply` applies a site once, over ssh, on hosts without an agent.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::check;
use super::cluster::token::parse_label;
use super::inventory::Listed;
use super::outcome::{CommandResult, Completed};
use super::request::{CommandError, print};
use crate::fleet::connection::block_on;
use crate::fleet::deploy::source::{self, Source};
use crate::fleet::once;
use crate::fleet::progress::{interruptible, line};
use crate::fleet::ssh::{self, Destination, Input, Package, Session};
use crate::fleet::summary::Summary;
use crate::stderr::tell;
use quorate_base::collections::CollectMap as _;
use quorate_base::facts::Facts;
use quorate_base::ident::HostName;
use quorate_base::secrets::age;
use quorate_cluster::tls::Secret;
use quorate_exchange::questions::Decision;
use quorate_template::matching::ThisHost;

const HELP: &str = "\
Examples:
  quorate apply site/ ssh://admin@db9            apply the site once
  quorate apply --noop site/ ssh://admin@db9     only show what would change
  quorate apply --hostname db9 --label role=db site/ ssh://10.0.0.9

The command installs no service. The host keeps its state in /var/lib/quorate, and a copy of this \
program in /var/cache/quorate. It gets only its own secrets. If the connection ends, running \
resources finish, and no others start.

Exit codes (with several hosts, the highest counts):
  0    done
  1    the site has a mistake, or the login has failed
  2    invalid command line
  3    an agent runs on the host, or the host is in a cluster
  4    not converged within --wait
  5    some resources have failed or are blocked, or undos are held
  130  interrupted";

/// Arguments of `apply`.
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub(super) struct Args {
    /// The directory of the site, or a single graph file
    site: PathBuf,
    /// The servers, as ssh://HOST or ssh://USER@HOST:PORT
    #[arg(required = true, value_name = "SERVER")]
    servers: Vec<Destination>,
    /// Only show what would change
    #[arg(long)]
    noop: bool,
    /// Also show the lines that files would lose and gain
    #[arg(long, requires = "noop")]
    diff: bool,
    /// Give each host this label
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_label)]
    label: Vec<(String, String)>,
    /// Name of the host in the site [default: the HOST of its URL]
    #[arg(long, value_name = "NAME", value_parser = HostName::parse)]
    hostname: Option<HostName>,
    /// Decrypt the secrets of the site with the private key in this file; needs the program `age`
    #[arg(long, env = "QUORATE_AGE_IDENTITY", value_name = "FILE")]
    age_identity: Option<PathBuf>,
    /// Apply collect rules although they see no exports of other hosts
    #[arg(long)]
    alone: bool,
    /// Run the undos that a host holds
    #[arg(long, conflicts_with_all = ["noop", "forget_undos"])]
    apply_undos: bool,
    /// Drop the undos that a host holds, and leave everything in place
    #[arg(long, conflicts_with = "noop")]
    forget_undos: bool,
    /// Apply even if a resource uses an empty submodule, a pointer file or the like
    #[arg(long)]
    allow_incomplete: bool,
    /// Take the program from this deb or tarball [default: a copy of this program]
    #[arg(long, value_name = "FILE")]
    package: Option<PathBuf>,
    /// How long a host may take
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    wait: u32,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    block_on(interruptible("running resources finish, and no others start", args.apply_all()))
}

impl Args {
    /// The name selects the secrets, so it never comes from the host.
    fn name(&self, server: &Destination) -> Result<HostName, CommandError> {
        let is_address = server.host.parse::<std::net::IpAddr>().is_ok();
        let name = HostName::parse(&server.host).ok().filter(|_| !is_address);
        self.hostname.clone().or(name).ok_or_else(|| {
            CommandError::usage(format!("{} is no host name; pass --hostname", server.host))
        })
    }

    async fn apply_all(&self) -> CommandResult {
        if self.servers.len() > 1 && self.hostname.is_some() {
            return Err(CommandError::usage("--hostname fits only one server"));
        }
        let names: Vec<_> =
            self.servers.iter().map(|server| self.name(server)).collect::<Result<_, _>>()?;
        let mut notes = String::new();
        let source = source::read(&self.site, names.iter(), self.allow_incomplete, &mut notes);
        tell(notes);
        let source = source?;
        self.age_identity.iter().try_for_each(|identity| source.must_lack(identity))?;
        let package = Package::read(self.package.as_deref())?;
        let show = |summary: &Summary| {
            if !self.json {
                print(&line(&summary.host, &summary.text))
            }
        };
        let apply =
            async |session: &Session| self.apply(session, &package.program(), &source).await;
        let hosts = ssh::on_each(&self.servers, &package, show, apply).await;
        let code = hosts.iter().map(|summary| summary.code).max().unwrap_or_default();
        let document =
            self.json.then(|| format!("{}\n", serde_json::json!({"v": 1, "hosts": hosts})));
        Ok(Completed::text(document.unwrap_or_default()).with_code(code))
    }

    async fn apply(
        &self,
        session: &Session,
        program: &str,
        source: &Source,
    ) -> Result<Summary, CommandError> {
        let name = self.name(&session.destination)?;
        let facts = Facts::from_json(&session.json(&[program, "facts"], Input::None).await?);
        let me = ThisHost {
            labels: self.label.iter().cloned().collect_map(),
            ..ThisHost::new(name.clone())
        };
        let host = Listed { me, facts };
        if !program_of(&self.site, &host)?.collect.is_empty() && !self.alone {
            return Err(CommandError::failed(
                "a collect rule would see no other host, and could empty a list of them; pass \
                 --alone to allow that",
            ));
        }
        let undos = self
            .apply_undos
            .then_some(Decision::Apply)
            .or(self.forget_undos.then_some(Decision::Forget));
        let secrets = self.secrets(source, &host)?;
        let input = once::input(&source.directory, host.me.labels, secrets, (undos, self.diff));
        let wait = self.wait.to_string();
        let mut words =
            vec![program, "run", "stdin", "--hostname", name.as_str(), "--max-runtime", &wait];
        words.extend(self.noop.then_some("--noop"));
        session.json(&words, Input::Open(&input)).await
    }

    fn secrets(
        &self,
        source: &Source,
        host: &Listed,
    ) -> Result<BTreeMap<String, Secret>, CommandError> {
        let sites = source.sites();
        let site = source.directory.graph_file(&host.me.host).and_then(|name| sites.get(name));
        let mut texts = BTreeMap::new();
        for secret in site.iter().flat_map(|site| site.secrets_of(host.host())) {
            let identity =
                self.age_identity.as_ref().ok_or("pass `--age-identity FILE`".to_owned());
            let text = identity.and_then(|identity| age::decrypt(&secret.encrypted, identity));
            let text = text.map_err(CommandError::of(format!("decrypt {}", secret.path)))?;
            texts.insert(secret.path.clone(), Secret::new(text));
        }
        Ok(texts)
    }
}

/// Returns what a host gets from a site, and prints the findings.
pub(super) fn program_of(
    site: &std::path::Path,
    Listed { me, facts }: &Listed,
) -> Result<quorate_resources::graph::Program, CommandError> {
    let file = check::graph_file(site, Some(&me.host));
    let checked = check::program(&file, || Ok(Listed { me: me.clone(), facts: facts.clone() }));
    let (program, _) =
        checked.map_err(|error| error.or_say(format!("the site has mistakes for {}", me.host)))?;
    Ok(quorate_resources::graph::Program::clone(&program.on_host(me)))
}
