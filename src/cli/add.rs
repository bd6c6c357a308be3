//! `quorate host add` sets up servers over ssh.

use std::path::PathBuf;
use std::process::ExitCode;

use tokio::sync::Mutex;

use super::cluster::token::{HostToken, parse_label};
use super::request::{CommandError, finish_with, print};
use super::setup::HostFlags;
use crate::cli::connection::Connection;
use crate::fleet::connection::{self, Connected, block_on, parse_name};
use crate::fleet::invitation::Invitation;
use crate::fleet::progress::{interruptible, line, say};
use crate::fleet::ssh::{self, Destination, Input, Package, Session};
use crate::fleet::summary::Summary;
use crate::fleet::{EXIT_HOSTS, setup};

const HELP: &str = "\
Examples:
  quorate host add --init --cluster prod ssh://h1 ssh://h2 ssh://h3
                         create a cluster, and log this machine in
  quorate host add --label role=web ssh://admin@web1 ssh://admin@web2
                         add two servers to it

The command uses your `ssh` with its configuration. The user must be root, or have sudo without a \
password. It installs quorate where that is missing, and runs `quorate init` or `quorate join`. A \
host that is in the cluster already stays as it is. This machine must reach the voters on the \
ports 2379 and 2381.

Exit codes:
  0    all hosts are in the cluster, and have applied their deploy
  1    no cluster answers, or another error occurred
  2    invalid command line
  6    a host has failed
  130  interrupted";

/// Arguments of `host add`.
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub(super) struct Args {
    /// The servers, as ssh://HOST or ssh://USER@HOST:PORT
    #[arg(required = true, value_name = "SERVER")]
    servers: Vec<Destination>,
    /// Create the cluster on the first server
    #[arg(long)]
    init: bool,
    /// Name of the cluster on this machine
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    cluster: Option<String>,
    /// Give this label to each new host
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_label)]
    label: Vec<(String, String)>,
    /// Never run etcd on the joining hosts
    #[arg(long)]
    no_server: bool,
    /// Install this deb or tarball [default: a copy of this program]
    #[arg(long, value_name = "FILE")]
    package: Option<PathBuf>,
    #[command(flatten)]
    host: HostFlags,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> ExitCode {
    finish_with(block_on(interruptible("to go on, run the command again", args.add_all())))
}

impl Args {
    async fn add_all(&self) -> Result<(String, u8), CommandError> {
        if self.servers.len() > 1 && (self.host.address.is_some() || self.host.hostname.is_some()) {
            return Err(CommandError::usage("--address and --hostname fit only one server"));
        }
        if self.init && self.host.keep_graph && self.servers.len() > 1 {
            return Err(CommandError::usage(
                "a voter with --keep-graph gives this machine no tokens; run `quorate init` and \
                 `quorate join` on the servers",
            ));
        }
        let package = Package::read(self.package.as_deref())?;
        let show = |summary: &Summary| {
            if !self.host.json {
                print(&line(&summary.host, &summary.text))
            }
        };
        let (first, others) = self.servers.split_at(self.init.into());
        let cluster = Mutex::new(self.cluster.clone().filter(|_| !self.init));
        let mut hosts = ssh::on_each(first, &package, show, async |session| {
            self.init(session, &package, &mut *cluster.lock().await).await
        })
        .await;
        let cluster = cluster.into_inner();
        if self.init && cluster.is_none() {
            let untried = |server: &Destination| Summary {
                host: server.host.clone(),
                ..CommandError::failed("not tried, because the first server has failed").into()
            };
            hosts.extend(others.iter().map(untried).inspect(show));
        } else {
            let connection = Connection::to(cluster);
            let connected = connection.open().await?;
            connected.announce();
            // An agent answers only a few requests at once.
            let connected = Mutex::new(connected);
            hosts.extend(
                ssh::on_each(others, &package, show, async |session| {
                    self.join(session, &package, &connected).await
                })
                .await,
            );
            // Each connection saves the addresses of the voters.
            drop(connection.open().await);
        }
        let code = if hosts.iter().all(|summary| summary.code == 0) { 0 } else { EXIT_HOSTS };
        let document =
            self.host.json.then(|| format!("{}\n", serde_json::json!({"v": 1, "hosts": hosts})));
        Ok((document.unwrap_or_default(), code))
    }

    /// Creates the cluster and logs in. `cluster` gets the name that it has on this machine.
    async fn init(
        &self,
        session: &Session,
        package: &Package,
        cluster: &mut Option<String>,
    ) -> Result<Summary, CommandError> {
        let words = [vec!["init".to_owned()], self.host.words()].concat();
        let summary = setup::over_ssh(session, package, &words, Input::None).await?;
        if ![0, EXIT_HOSTS].contains(&summary.code) {
            return Ok(summary);
        }
        let program = package.program();
        if summary.changed && !self.label.is_empty() {
            let labels: Vec<String> =
                self.label.iter().map(|(key, value)| format!("{key}={value}")).collect();
            let mut words = vec![&*program, "host", "label", "--", &summary.host];
            words.extend(labels.iter().map(String::as_str));
            session.must("set the labels", &words, Input::None).await?;
        }
        let words = [&program, "cluster", "token", "--deployer", "--with-seeds", "--ttl=10m"];
        let token = session.must("create a token", &words, Input::None).await?;
        let name = connection::log_in(&Invitation::parse(&token)?, self.cluster.as_deref()).await?;
        say("cluster", &format!("logged in to {name}"));
        *cluster = Some(name);
        Ok(summary)
    }

    async fn join(
        &self,
        session: &Session,
        package: &Package,
        connected: &Mutex<Connected>,
    ) -> Result<Summary, CommandError> {
        let token = {
            let connected = connected.lock().await;
            let labels = self.label.iter().cloned().collect();
            let made = HostToken { seconds: 600, uses: 1, shared: Vec::new(), labels }
                .create(&connected)
                .await?;
            connected.with_seeds(&made.token).await?
        };
        let mut words = [vec!["join".into(), "--token-file=-".into()], self.host.words()].concat();
        words.extend(self.no_server.then(|| "--no-server".to_owned()));
        setup::over_ssh(session, package, &words, Input::Whole(token.expose().as_bytes())).await
    }
}
