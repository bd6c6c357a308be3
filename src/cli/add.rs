//! `quorate host add` sets up servers over ssh.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use tokio::sync::Mutex;

use super::cluster::token::{HostToken, parse_label};
use super::outcome::{CommandResult, Completed};
use super::request::print;
use super::setup::HostFlags;
use crate::cli::connection::Connection;
use quorate_agent::installation::etcd;
use quorate_base::ident::HostName;
use quorate_base::store::StoreError;
use quorate_exchange::exports::requests::Request;
use quorate_exchange::jobs::removal;
use quorate_fleet::connection::{self, Connected, block_on, parse_name};
use quorate_fleet::invitation::{Invitation, voter_urls};
use quorate_fleet::known::read_settings;
use quorate_fleet::progress::{Waiting, interruptible, line, say};
use quorate_fleet::ssh::{self, Destination, Input, Package, Session};
use quorate_fleet::summary::Summary;
use quorate_fleet::{CommandError, EXIT_HOSTS, setup};

const HELP: &str = "\
Examples:
  quorate host add --init --cluster prod ssh://h1 ssh://h2 ssh://h3
                        create a cluster, and log this machine in to it
  quorate host add --init --etcd etcd-v3.5.30-linux-amd64.tar.gz ssh://h1
                        create one with this etcd release
  quorate host add --label role=web ssh://admin@web1 ssh://admin@web2
                        add two servers to an existing cluster

The command connects with your `ssh` and its configuration. The remote user must be root, or have \
sudo without a password. On each server, the command installs quorate if necessary, and runs \
`quorate init` or `quorate join`. Your machine must be able to reach the voters on ports 2379 and \
2381.

You can safely run the command again. It skips hosts that are already online in the cluster, \
and tries to repair the setup of the others.

Exit codes:
  0    all hosts are in the cluster, and have applied their deploy
  1    no cluster answers, or another error occurred
  2    invalid command line
  6    the setup or the deploy failed on a host
  130  interrupted";

/// How long a remembered cluster may take to show that it still works.
const ANSWER: Duration = Duration::from_secs(5);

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
    /// Turn on authentication, even in an existing cluster. A new cluster has it by default
    #[arg(long, requires = "init")]
    auth: bool,
    /// Create the cluster without authentication, so that every host can change all others
    #[arg(long, requires = "init", conflicts_with = "auth")]
    no_auth: bool,
    /// The name under which this machine remembers the cluster
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    cluster: Option<String>,
    /// Give this label to each new host
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_label)]
    label: Vec<(String, String)>,
    /// Add the servers as clients, which never run etcd
    #[arg(long)]
    no_server: bool,
    /// Install quorate from this Debian package or tarball [default: a copy of this program]
    #[arg(long, value_name = "FILE")]
    package: Option<PathBuf>,
    #[command(flatten)]
    host: HostFlags,
}

/// What the servers get.
struct Files {
    package: Package,
    etcd: Option<Package>,
    /// The etcd that came with this program. It goes along with a copy of the program.
    bundled_etcd: Option<Package>,
}

impl Files {
    /// Uploads the etcd, and returns its flag.
    async fn send_etcd(&self, session: &Session) -> Result<Option<String>, CommandError> {
        let etcd = match (&self.etcd, &self.bundled_etcd) {
            (Some(etcd), _) => etcd,
            // A host of a cluster keeps its etcd.
            (None, Some(etcd)) if session.server().await?.cluster.is_none() => etcd,
            (None, _) => return Ok(None),
        };
        session.send(etcd, "etcd").await?;
        Ok(Some(format!("--etcd={}", etcd.path())))
    }
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    block_on(interruptible("to go on, run the command again", args.add_all()))
}

impl Args {
    async fn add_all(&self) -> CommandResult {
        if self.servers.len() > 1 && (self.host.address.is_some() || self.host.hostname.is_some()) {
            return Err(CommandError::usage("--address and --hostname fit only one server"));
        }
        if self.init && self.host.keep_graph && self.servers.len() > 1 {
            return Err(CommandError::usage(
                "a voter with --keep-graph gives this machine no tokens; run `quorate init` and \
                 `quorate join` on the servers",
            ));
        }
        if self.no_server && !self.init && self.host.etcd.is_some() {
            return Err(CommandError::usage("a host with --no-server needs no --etcd"));
        }
        let needs_etcd = self.host.etcd.is_none() && (self.init || !self.no_server);
        let bundled =
            if needs_etcd && self.package.is_none() { etcd::pack_bundled().await? } else { None };
        let files = Files {
            bundled_etcd: bundled.map(|archive| Package::read_etcd(archive.path())).transpose()?,
            package: Package::read(self.package.as_deref())?,
            etcd: self.host.etcd.as_deref().map(Package::read_etcd).transpose()?,
        };
        let package = &files.package;
        let show = |summary: &Summary| {
            if !self.host.json {
                print(&line(&summary.host, &summary.text))
            }
        };
        let (first, others) = self.servers.split_at(self.init.into());
        let cluster = Mutex::new(self.cluster.clone().filter(|_| !self.init));
        let mut hosts = ssh::on_each(first, package, show, async |session| {
            self.init(session, &files, &mut *cluster.lock().await).await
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
            if !self.init && is_down(&connected).await {
                self.start_cluster(&connected).await?;
            }
            // An agent answers only a few requests at once.
            let connected = Mutex::new(connected);
            hosts.extend(
                ssh::on_each(others, package, show, async |session| {
                    self.join(session, &files, &connected).await
                })
                .await,
            );
            // Each connection saves the addresses of the voters.
            drop(connection.open().await);
        }
        let code = if hosts.iter().all(|summary| summary.code == 0) { 0 } else { EXIT_HOSTS };
        let document =
            self.host.json.then(|| format!("{}\n", serde_json::json!({"v": 1, "hosts": hosts})));
        Ok(Completed::text(document.unwrap_or_default()).with_code(code))
    }

    /// Starts the stopped agents on the servers, because only a running cluster gives tokens.
    async fn start_cluster(&self, connected: &Connected) -> Result<(), CommandError> {
        let mut clusters = BTreeSet::new();
        let mut members = Vec::new();
        for server in &self.servers {
            // A server that does not answer fails by itself later.
            if let Ok(session) = Session::open(server).await
                && let Ok(ssh::Server { cluster: Some(cluster), .. }) = session.server().await
            {
                clusters.insert(cluster);
                members.push(session);
            }
        }
        if clusters.len() > 1 {
            return Err(CommandError::failed(
                "no voter answers, and these servers are in different clusters, as after a \
                 restore; run `systemctl start quorate` on the voters of the right one",
            ));
        }

        let script = "systemctl is-active --quiet quorate || \
                      { systemctl start --no-block quorate && echo started; }";
        let mut has_started = false;
        for session in members {
            let output = session.must("start quorate", &["sh", "-c", script], Input::None).await;
            if output.is_ok_and(|text| !text.trim().is_empty()) {
                say(&session.destination.host, "its agent was stopped; starting it");
                has_started = true;
            }
        }

        let mut waiting = Waiting::new(self.host.wait);
        while has_started && is_down(connected).await {
            if !waiting.again("the cluster has no quorum yet").await {
                return Err(CommandError::failed(
                    "the cluster has no quorum; repeat the command with all its stopped voters",
                ));
            }
        }
        Ok(())
    }

    /// Creates the cluster and logs in. `cluster` gets the name that it has on this machine.
    async fn init(
        &self,
        session: &Session,
        files: &Files,
        cluster: &mut Option<String>,
    ) -> Result<Summary, CommandError> {
        let program = files.package.program();
        let invite = async || {
            let words = [&program, "cluster", "token", "--deployer", "--with-seeds", "--ttl=10m"];
            Invitation::parse(&session.must("create a token", &words, Input::None).await?)
        };
        let was_in_cluster = session.server().await?.cluster.is_some();
        if was_in_cluster && let Ok(invitation) = invite().await {
            self.must_keep_name(&invitation)?;
        }
        if !was_in_cluster {
            self.must_lack_cluster().await?;
        }

        let mut words = [vec!["init".to_owned()], self.host.words()].concat();
        words.extend(self.auth.then(|| "--auth".to_owned()));
        words.extend(self.no_auth.then(|| "--no-auth".to_owned()));
        words.extend(files.send_etcd(session).await?);
        let mut summary = setup::over_ssh(session, &files.package, &words, Input::None).await?;
        if ![0, EXIT_HOSTS].contains(&summary.code) {
            return Ok(summary);
        }

        // The login is the last step. Until then, a repeated command finishes the first one.
        let invitation = invite().await?;
        self.must_keep_name(&invitation)?;
        let is_repeated = connection::name_of_authority(&invitation.token).is_some();
        if !is_repeated {
            self.must_spare_logins(&invitation.urls()).await?;
        }
        if !is_repeated && !self.label.is_empty() {
            let labels: Vec<String> =
                self.label.iter().map(|(key, value)| format!("{key}={value}")).collect();
            let mut words = vec![&*program, "host", "label", "--", &summary.host];
            words.extend(labels.iter().map(String::as_str));
            session.must("set the labels", &words, Input::None).await?;
        }
        let name = connection::log_in(&invitation, self.cluster.as_deref()).await?;
        say("cluster", &format!("logged in to {name}"));
        if was_in_cluster && !is_repeated {
            let text = format!("no cluster was created: {name} is the one that this server was in");
            add_warning(&mut summary, session, text);
        }
        let connected = Connection::to(Some(name.clone())).open().await?;
        self.warn_about_labels(&mut summary, session, &connected).await?;
        *cluster = Some(name);
        Ok(summary)
    }

    /// Fails if the cluster exists without the first server, as after the removal of that one.
    async fn must_lack_cluster(&self) -> Result<(), CommandError> {
        self.must_spare_logins(&[]).await?;
        for other in &self.servers[1..] {
            // A server that does not answer fails by itself later.
            let server = async { Session::open(other).await?.server().await };
            if server.await.is_ok_and(|server| server.cluster.is_some()) {
                return Err(CommandError::refused(format!(
                    "{} is in a cluster already; to add this server to it, leave out --init",
                    other.host
                )));
            }
        }
        Ok(())
    }

    /// Fails if a login with these seeds would cost this machine its key for a working cluster.
    async fn must_spare_logins(&self, seeds: &[String]) -> Result<(), CommandError> {
        for name in connection::replaced_by(self.cluster.as_deref(), seeds) {
            let voters =
                async { Connection::to(Some(name.clone())).open().await?.with_all_voters().await };
            if let Ok(Ok(_)) = tokio::time::timeout(ANSWER, voters).await {
                return Err(CommandError::refused(format!(
                    "the cluster {name} still works, and a new one would replace this machine's \
                     login; leave out --init, or set XDG_STATE_HOME to keep both"
                )));
            }
        }
        Ok(())
    }

    /// Fails if `--cluster` would rename a cluster that this machine knows.
    fn must_keep_name(&self, invitation: &Invitation) -> Result<(), CommandError> {
        let known = connection::name_of_authority(&invitation.token);
        match known.zip(self.cluster.as_ref()).filter(|(known, wanted)| known != *wanted) {
            Some((known, wanted)) => Err(CommandError::refused(format!(
                "this server is in the cluster {known}, so it cannot create {wanted}; first run \
                 `quorate host remove --cluster {known}`"
            ))),
            None => Ok(()),
        }
    }

    async fn join(
        &self,
        session: &Session,
        files: &Files,
        connected: &Mutex<Connected>,
    ) -> Result<Summary, CommandError> {
        let mut words = [vec!["join".into(), "--token-file=-".into()], self.host.words()].concat();
        if self.no_server {
            words.push("--no-server".to_owned());
        } else {
            words.extend(files.send_etcd(session).await?);
        }
        let server = session.server().await?;
        let name = self.host.hostname.clone().filter(|_| server.cluster.is_none()).or(server.name);

        let token = {
            let connected = connected.lock().await;
            if let Some(name) = &name {
                readmit(name, &connected).await?;
            }
            let labels = self.label.iter().cloned().collect::<BTreeMap<_, _>>();
            let made = HostToken { seconds: 600, uses: 1, shared: Vec::new(), labels }
                .create(&connected)
                .await?;
            connected.with_seeds(&made.token).await?
        };
        let token = Input::Whole(token.expose().as_bytes());
        let mut summary = setup::over_ssh(session, &files.package, &words, token).await?;
        self.warn_about_labels(&mut summary, session, &*connected.lock().await).await?;
        Ok(summary)
    }

    /// A host that was in the cluster keeps its labels, because they choose its roles.
    async fn warn_about_labels(
        &self,
        summary: &mut Summary,
        session: &Session,
        connected: &Connected,
    ) -> Result<(), CommandError> {
        let Some(host) = HostName::parse(&summary.host).ok().filter(|_| !self.label.is_empty())
        else {
            return Ok(());
        };
        let settings = read_settings(&*connected.store, &host).await?;
        if self.label.iter().any(|(key, value)| settings.labels().get(key) != Some(value)) {
            let next = format!("run `quorate host label {host} KEY=VALUE`");
            add_warning(
                summary,
                session,
                format!("--label is not used: {host} is not new; {next}"),
            );
        }
        Ok(())
    }
}

async fn is_down(connected: &Connected) -> bool {
    matches!(voter_urls(&*connected.store).await, Err(StoreError::Unavailable(_)))
}

fn add_warning(summary: &mut Summary, session: &Session, text: String) {
    say(&session.destination.host, &format!("warning: {text}"));
    summary.warnings.push(text);
}

/// Lets in a name that `host remove` has barred, without its old labels. Fails for other bars.
async fn readmit(host: &HostName, connected: &Connected) -> Result<(), CommandError> {
    let mut settings = read_settings(&*connected.store, host).await?;
    if !settings.decommissioned {
        return Ok(());
    }
    if !settings.remove_label(removal::LABEL) {
        return Err(setup::decommissioned(host));
    }
    say(host, "was removed earlier; letting the name in again");
    let (recipient, host) = (connected.recipient().await?, host.to_string());
    let unset = settings.labels().keys().cloned().collect();
    recipient.site(Request::Label { host: host.clone(), set: BTreeMap::new(), unset }).await?;
    recipient.site(Request::Decommission { host, undo: true }).await.map(drop)
}
