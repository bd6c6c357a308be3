//! `quorate dev` and `cargo xtask dev`: run a site on nodes, and deploy it after each save.
//!
//! `saves` watches the directory, and `cluster` follows the status of each agent. Both only leave
//! their news in the `inbox`. The main thread takes it from there, so saves during slow work become
//! one. It has the agent's program check and pack the `site`, and stores the deploy with one
//! command in a node. It never waits for the hosts to apply a deploy, so the next save can fix one
//! that hangs. `report` decides what the statuses mean, `retries` which failures are older than
//! the last save, and `leftovers` what earlier saves have left on a host. `screen` shows the result
//! in the terminal and the dashboard. `ports` works on its own.

mod cluster;
mod inbox;
mod leftovers;
mod node;
mod ports;
mod report;
mod retries;
mod saves;
mod screen;
mod site;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use lab::engine::Engine;
use lab::paths::Exit;

use self::cluster::{Cluster, DeployError};
use self::inbox::Inbox;
use self::ports::Forwarder;
use self::report::{Deploy, Report, State};
use self::screen::Screen;
use self::site::{Mistake, Site};

/// The name of each cluster starts with this.
const CLUSTER_PREFIX: &str = "dev-";

/// The arguments of `cargo xtask dev`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cp -r examples/first-site ~/site
  cargo xtask dev ~/site --allow-systemd
  cargo xtask dev ~/site --allow-systemd --host web1,role=web --host db1

Each host becomes a container with Debian 13. By default, the hosts are those that the site names. \
If you save a mistake, the last good version keeps running. Each save retries the resources that \
have failed, even if it changes nothing. If you remove a host from the site, its node is removed \
too. The button Rebuild in the dashboard replaces a node with a fresh one. The \
TCP ports of the nodes are forwarded to 127.0.0.1, where every user of this machine can reach \
them. Ctrl-C removes the nodes.")]
pub struct OwnArgs {
    /// Allow containers with systemd. The site's commands could then take over this machine
    #[arg(long)]
    allow_systemd: bool,
    /// Let the nodes change their own addresses, routes and firewalls
    ///
    /// A firewall must let the nodes reach each other on the ports 2379 to 2381. Their addresses
    /// are in 10.91.0.0/16, and the forwarded ports bypass the firewall. With this flag, the button
    /// Cut off needs nft and tc on this machine.
    #[arg(long)]
    allow_net_admin: bool,
    #[command(flatten)]
    args: Args,
}

/// The other arguments. `quorate dev` passes its own on unchanged.
#[derive(clap::Args)]
pub struct Args {
    /// The directory of the site [default: the current directory]
    #[arg(value_name = "DIR")]
    site: Option<PathBuf>,
    /// Start this host with these labels; may be given several times
    #[arg(long, value_name = "NAME[,KEY=VALUE...]")]
    host: Vec<String>,
    /// Read your real hosts from a file with the output of `quorate host list --json`. Hosts that
    /// get the same resources share one node
    #[arg(long, value_name = "FILE", conflicts_with = "host")]
    hosts: Option<String>,
    /// Read this secret from a file, instead of using a dummy value
    #[arg(long, value_name = "NAME=FILE")]
    secret: Vec<String>,
    /// Let the nodes reach other networks
    #[arg(long)]
    online: bool,
    /// Do not look for this package in Debian, because it comes from a repository that the site
    /// adds
    #[arg(long, value_name = "NAME")]
    foreign_package: Vec<String>,
    /// Print the link to the dashboard, but do not open a browser
    #[arg(long)]
    no_open: bool,
    /// The port on which to serve the dashboard [default: a free port]
    #[arg(long)]
    port: Option<u16>,
    /// The URL that you open in the browser, if a proxy forwards it to the port [default: in a
    /// codespace, the URL of the forwarded port]
    #[arg(long, value_name = "URL")]
    forwarded_url: Option<String>,
    /// Print one line of JSON for each result and each forwarded port
    #[arg(long)]
    json: bool,
}

/// Runs `cargo xtask dev`.
pub fn run_own(own: &OwnArgs) -> anyhow::Result<ExitCode> {
    run(&own.args, own.allow_systemd, own.allow_net_admin)
}

/// Runs until a signal arrives. The handler of the lab then removes the nodes.
pub fn run(args: &Args, allows_systemd: bool, net_admin: bool) -> anyhow::Result<ExitCode> {
    if !allows_systemd {
        let text = "the nodes run systemd, so the site's commands could control this machine; if \
                    you trust the site, pass --allow-systemd";
        return Err(Exit::error(Exit::USAGE, text));
    }
    let agent = lab::agent_program()?;
    if let Err(Mistake { text, is_usage: true }) = Site::read(&agent, args)? {
        eprintln!("{text}");
        return Ok(Exit::USAGE.into());
    }

    let inbox = Arc::new(Inbox::default());
    let directory = args.site.as_deref().unwrap_or(Path::new("."));
    saves::watch(directory, inbox.clone())?;

    let name = format!("{CLUSTER_PREFIX}{}", std::process::id());
    let mut screen = lab::runtime()?.block_on(async {
        let engine = Engine::connect().await?;
        lab::remove_leftovers(&engine, CLUSTER_PREFIX).await?;
        Screen::open(engine, &name, args, inbox.clone()).await
    })?;
    screen.line("watching", &format!("{}; Ctrl-C removes the nodes", directory.display()));

    let site = loop {
        match Site::read(&agent, args)? {
            Ok(site) => break site,
            Err(mistake) => screen.show(Report::mistake(&mistake.text, None)),
        }
        inbox.wait()?;
    };

    let machines = lab::Machines {
        names: site.plan.hosts.keys().cloned().collect(),
        internet: args.online,
        net_admin,
        ..lab::Machines::default()
    };
    let forwarder = Forwarder::new(directory, screen.ports.clone());
    let cluster =
        Cluster::start(name, machines, &site.plan, &agent, inbox.clone(), forwarder, &mut screen)?;
    let newest = Newest::Waiting { site, tried: None };
    let mut session = Session { screen, cluster, newest, deployed: None, stored: None };
    loop {
        session.advance(&inbox);
        let news = inbox.wait()?;
        for host in &news.rebuilds {
            session.cluster.mark_for_rebuild(host);
        }
        let mut retries = news.retries;
        if news.is_saved || !news.rebuilds.is_empty() {
            session.take_save(Site::read(&agent, args)?);
            if session.stored.as_ref().is_some_and(|site| site.has_any_file(&news.saved_names)) {
                retries.extend(inbox.statuses().into_keys());
            }
        }
        session.retry(&retries, &inbox);
    }
}

struct Session {
    screen: Screen,
    cluster: Cluster,
    newest: Newest,
    /// The last good version.
    deployed: Option<Deploy>,
    /// Its files. `None` after a deploy that has failed, but may have been stored.
    stored: Option<Site>,
}

/// What has become of the newest save.
enum Newest {
    /// It has passed the check. `tried` has the hosts that were connected when its deploy failed.
    Waiting {
        site: Site,
        tried: Option<Vec<String>>,
    },
    Deployed,
    Rejected,
}

impl Session {
    fn take_save(&mut self, read: Result<Site, Mistake>) {
        match read {
            Err(mistake) => self.reject(&mistake.text),
            Ok(site) if self.stored.as_ref() == Some(&site) && self.cluster.fits(&site.plan) => {
                self.newest = Newest::Deployed;
            }
            Ok(site) => self.newest = Newest::Waiting { site, tried: None },
        }
    }

    fn reject(&mut self, text: &str) {
        let running = self.deployed.as_ref().map(|deploy| deploy.id);
        self.screen.show(Report::mistake(text, running));
        self.newest = Newest::Rejected;
    }

    /// Runs the failed resources of these hosts again. A new deploy does that by itself.
    fn retry(&mut self, hosts: &BTreeSet<String>, inbox: &Inbox) {
        let Some(deploy) = &mut self.deployed else { return };
        if hosts.is_empty() || matches!(self.newest, Newest::Waiting { .. }) {
            return;
        }

        let mut failing = Vec::new();
        for (host, status) in inbox.statuses() {
            let Some(status) = status.filter(|_| hosts.contains(&host)) else { continue };
            deploy.retries.request(&host, &status.agent);
            if deploy.retries.is_due(&host) {
                failing.push(host);
            }
        }
        if !failing.is_empty() && matches!(self.newest, Newest::Deployed) {
            self.screen.begin(&format!("Retrying on {}", failing.join(", ")));
        }
    }

    fn advance(&mut self, inbox: &Inbox) {
        let before = inbox.statuses();
        self.deploy_if_due(report::connected(&before));

        let Some(deploy) = &mut self.deployed else { return };
        // Quick hosts may run a new deploy by now, so the earlier statuses count too.
        deploy.note_earlier_failures(&before);
        let mut statuses = inbox.statuses();
        self.cluster.catch_up(deploy, &statuses, &self.screen);
        deploy.steady_errors(&mut statuses);
        if matches!(self.newest, Newest::Deployed) {
            self.screen.show(Report::of_deploy(deploy, &statuses));
        }
    }

    /// A deploy that has failed for lack of a quorum is due again when other hosts are connected.
    fn deploy_if_due(&mut self, connected: Vec<String>) {
        let Newest::Waiting { site, tried } = &mut self.newest else { return };
        if tried.as_ref() == Some(&connected) {
            return;
        }
        *tried = Some(connected);

        match self.cluster.deploy(site, &mut self.screen) {
            Ok(deploy) => {
                self.deployed = Some(deploy);
                self.stored = Some(site.clone());
                self.newest = Newest::Deployed;
            }
            Err(DeployError::Mistake(text)) => self.reject(&text),
            Err(DeployError::Cluster(why)) => {
                self.stored = None;
                let title = "Your last save is not deployed yet";
                self.screen.show(Report::new(State::Failed, title, &format!("{why:#}")));
            }
        }
    }
}
