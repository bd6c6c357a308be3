//! `quorate init`, `join` and `login` connect this machine with a cluster.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::json;

use super::flags::{self, Flag, Shared as _};
use super::outcome::{CommandResult, Completed};
use quorate_agent::api::socket;
use quorate_agent::installation::state_dir;
use quorate_base::ident::HostName;
use quorate_cluster::requests::{Answer, Request};
use quorate_cluster::runtime::{first_line, secret_line};
use quorate_fleet::CommandError;
use quorate_fleet::ask::plain;
use quorate_fleet::connection::{self, block_on, parse_name};
use quorate_fleet::invitation::Invitation;
use quorate_fleet::progress::{interruptible, line};
use quorate_fleet::setup::{SIZE, Setup};
use quorate_fleet::summary::Summary;

const NOTES: &str = "\
Run this command as root. It installs etcd and the quorate service if they are missing, writes \
/etc/systemd/system/quorate.service.d/cluster.conf, and waits until the host has applied its \
deploy. The hosts must be able to reach each other on ports 2379 to 2381.

It is safe to repeat the command. It changes nothing on a host that is working, and otherwise \
tries to repair the setup.

Exit codes:
  0    the host is in the cluster, even if it cannot be a voter
  1    the host could not join the cluster; its service is unchanged
  2    invalid command line
  3    a port is in use, the host runs a local file or is in another cluster,
       or its etcd is too old for a new cluster
  6    the host is in the cluster, but its deploy has not succeeded
  130  interrupted";

const INIT_HELP: &str = "\
Examples:
  quorate init                     create a cluster on this server
  quorate init --address 10.0.0.1  choose one of the server's addresses
  quorate init --etcd etcd-v3.5.30-linux-amd64.tar.gz
                                   bring an etcd, as after `cargo install`";

const JOIN_HELP: &str = "\
Examples:
  quorate cluster token --with-seeds       on a voter: create the token
  quorate join TOKEN                       on the new server: use it
  quorate join --no-server --token-file -  join as a client, and paste the token";

const LOGIN_HELP: &str = "\
Examples:
  quorate cluster token --deployer --with-seeds  on a voter: create the token
  quorate login --cluster prod TOKEN             on this machine: use it

This machine gets a certificate, and remembers the cluster for all later commands.

Exit codes:
  0  success
  1  the token was rejected, or no seed answers
  2  invalid command line";

/// The flags that `init`, `join` and `host add` share.
#[derive(clap::Args)]
pub(super) struct HostFlags {
    /// IP address at which other hosts reach this host. By default, a joining host uses the address
    /// from which it reaches the cluster, and the cluster's first host uses its main address,
    /// provided that the address is private
    #[arg(long, value_name = "IP")]
    pub(super) address: Option<IpAddr>,
    /// Name of the host in the cluster [default: the name that it had before, or the machine's
    /// name]
    #[arg(long, value_name = "NAME", value_parser = HostName::parse)]
    pub(super) hostname: Option<HostName>,
    /// Where the host is, such as its rack. The cluster spreads its voters over different zones
    #[arg(long, value_parser = parse_name)]
    zone: Option<String>,
    /// Let the host keep running its local graph file, instead of receiving deploys
    #[arg(long)]
    pub(super) keep_graph: bool,
    /// Install etcd from this release tarball [default: the etcd in quorate's package, unless a
    /// recent one is installed]
    #[arg(long, value_name = "FILE")]
    pub(super) etcd: Option<PathBuf>,
    /// How long to wait for the host to join and apply its deploy
    #[arg(long, value_name = "DURATION", default_value = "5m")]
    #[arg(value_parser = flags::seconds(0..))]
    pub(super) wait: Duration,
    #[arg(shared = Flag::Json)]
    pub(super) json: bool,
}

impl HostFlags {
    /// The same flags for a command on another machine, without `--etcd`.
    pub(super) fn words(&self) -> Vec<String> {
        let mut words = vec![format!("--wait={}", self.wait.as_secs())];
        words.extend(self.address.map(|address| format!("--address={address}")));
        words.extend(self.hostname.iter().map(|name| format!("--hostname={name}")));
        words.extend(self.zone.iter().map(|zone| format!("--zone={zone}")));
        words.extend(self.keep_graph.then(|| "--keep-graph".to_owned()));
        words
    }

    fn setup(&self) -> Setup {
        Setup {
            address: self.address,
            hostname: self.hostname.clone(),
            zone: self.zone.clone(),
            etcd: self.etcd.clone(),
            keep_graph: self.keep_graph,
            wait: self.wait,
            ..Setup::default()
        }
    }
}

#[derive(clap::Args)]
#[group(required = true, multiple = false)]
struct TokenSource {
    /// A token from `quorate cluster token --with-seeds`. Other users of this machine can see this
    /// argument in the process list
    token: Option<String>,
    /// Read the token from this file; `-` is standard input
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
}

impl TokenSource {
    fn read(&self) -> Result<Invitation, CommandError> {
        match &self.token_file {
            Some(file) if file == Path::new("-") => {
                let mut lines = std::io::stdin().lines().map_while(Result::ok);
                let line = lines.find_map(|line| first_line(&line));
                Invitation::parse(line.as_ref().map_or("", |line| line.expose()))
            }
            Some(file) => {
                let line = secret_line("--token-file", file);
                Invitation::parse(
                    line.map_err(|why| CommandError::failed(why.to_string()))?.expose(),
                )
            }
            None => Invitation::parse(self.token.as_deref().unwrap_or_default()),
        }
    }
}

/// Arguments of `init`.
#[derive(clap::Args)]
#[command(after_help = format!("{INIT_HELP}\n\n{NOTES}"))]
pub(super) struct Init {
    /// Desired number of voters [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=7))]
    ideal_cluster_size: Option<u16>,
    /// Turn on authentication, even in an existing cluster. A new cluster has it by default
    #[arg(long)]
    auth: bool,
    /// Create the cluster without authentication, so that every host can change all others
    #[arg(long, conflicts_with = "auth")]
    no_auth: bool,
    #[command(flatten)]
    host: HostFlags,
}

/// Arguments of `join`.
#[derive(clap::Args)]
#[command(after_help = format!("{JOIN_HELP}\n\n{NOTES}"))]
pub(super) struct Join {
    #[command(flatten)]
    token: TokenSource,
    /// Join as a client, which never runs etcd
    #[arg(long, conflicts_with = "etcd")]
    no_server: bool,
    #[command(flatten)]
    host: HostFlags,
}

/// Arguments of `login`.
#[derive(clap::Args)]
#[command(after_help = LOGIN_HELP)]
pub(super) struct Login {
    #[command(flatten)]
    token: TokenSource,
    /// The name under which this machine remembers the cluster [default: the first host in the
    /// token]
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    cluster: Option<String>,
    #[arg(shared = Flag::Json)]
    json: bool,
}

/// The output and the exit code for the result of this host.
pub(super) fn conclude(done: Result<Summary, CommandError>, json: bool) -> CommandResult {
    if !json {
        let Summary { host, text, code, .. } = done?;
        return Ok(Completed::text(line(host, &text)).with_code(code));
    }
    let summary = done.unwrap_or_else(Summary::from);
    let mut document = json!(summary);
    document["v"] = 1.into();
    Ok(Completed::json(&document)?.with_code(summary.code))
}

/// Runs `init`. Only a person gets tokens; a script creates those that it needs.
pub(super) fn init(args: &Init) -> CommandResult {
    let auth = (args.auth || args.no_auth).then_some(args.auth);
    let setup = Setup { size: args.ideal_cluster_size, auth, ..args.host.setup() };
    match block_on(setup.run()) {
        Ok(Summary { host, text, code: 0, changed: true, .. }) if !args.host.json => {
            let next = next_steps(&host, args.ideal_cluster_size.unwrap_or(SIZE).max(2) - 1);
            Ok(Completed::text(line(host, &text) + &next.unwrap_or_default()))
        }
        done => conclude(done, args.host.json),
    }
}

fn next_steps(host: &str, uses: u16) -> Option<String> {
    let folder = state_dir(&HostName::parse(host).ok()?);
    let urls = quorate_agent::api::status::ask(&folder).ok()?.cluster?.members.pop()?.client;
    let invite = |request| match socket::ask_cluster(&folder, &request).ok()? {
        Answer::Token(made) => Some(Invitation::new(&made.token, &urls).ok()?.text()),
        _ => None,
    };
    Some(format!(
        "\nWithin an hour, run this on {}:\n  quorate join {}\n\
         and this on your own machine:\n  quorate login {}\n",
        quorate_base::ident::counted(uses.into(), "more server"),
        invite(Request::Token { seconds: 3600, uses })?.expose(),
        invite(Request::DeployerToken { seconds: 3600, uses: 1 })?.expose(),
    ))
}

/// Runs `join`.
pub(super) fn join(args: &Join) -> CommandResult {
    let done = args.token.read().and_then(|invitation| {
        block_on(
            Setup { invitation: Some(invitation), no_server: args.no_server, ..args.host.setup() }
                .run(),
        )
    });
    conclude(done, args.host.json)
}

/// Runs `login`.
pub(super) fn login(args: &Login) -> CommandResult {
    let invitation = args.token.read()?;
    let work = connection::log_in(&invitation, args.cluster.as_deref());
    let name = block_on(interruptible("run the command again", work))?;
    if args.json {
        return Completed::json(&json!({"v": 1, "cluster": name}));
    }
    Ok(Completed::text(format!("logged in to {}\n", plain(&name))))
}
