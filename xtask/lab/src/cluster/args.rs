//! The arguments of `cargo xtask cluster`.

use std::path::PathBuf;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{Args as _, FromArgMatches as _, Subcommand};

use super::choose::Choice;
use super::plan::addresses::Site;
use super::plan::example::{Example, Examples};
use super::plan::labels::Lease;
use super::plan::measure::Measure;
use super::plan::objects::{Agent, Wanted};
use super::plan::{addresses, compose, cuts, limits, names};
use crate::duration;
use crate::image::{self, Debian, Given, Prepared};
use crate::ui::Ui;

/// The arguments of `cargo xtask cluster`.
#[derive(clap::Args)]
#[command(after_help = "\
Exit codes:
  0  success
  1  a check failed
  2  the arguments are invalid
  3  the container engine or another program is missing
  4  the cluster or node does not exist
  5  a name, subnet or port is already in use, or the cluster's state does not allow the command
  6  the command timed out
  7  the requested network fault does not work on this machine
  8  the command failed on some of the selected nodes")]
pub struct Args {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) verb: Verb,
}

#[derive(clap::Args)]
pub(crate) struct Global {
    /// Name of the cluster
    #[arg(
        long,
        global = true,
        default_value = names::USUAL,
        env = "QUORATE_CLUSTER",
        hide_env_values = true
    )]
    #[arg(value_parser = names::parse)]
    pub name: String,
    /// Print JSON
    #[arg(long, global = true)]
    pub json: bool,
    /// Print only results and errors
    #[arg(short, long, global = true)]
    pub quiet: bool,
    /// Print without colours (same as setting NO_COLOR)
    #[arg(long, global = true)]
    pub(crate) no_color: bool,
    /// Whether the nodes run in containers or as plain processes
    #[arg(long, global = true, value_enum, default_value_t = Choice::Auto)]
    #[arg(env = "QUORATE_ENGINE", hide_env_values = true)]
    pub engine: Choice,
}

impl Global {
    /// The printer for progress messages.
    pub(crate) fn ui(&self) -> Ui {
        Ui::new(self.json || self.quiet, false)
    }
}

#[derive(Subcommand)]
pub(crate) enum Verb {
    /// Start a cluster and wait until it is ready
    ///
    /// If the cluster exists, its missing nodes are started, and a larger --nodes adds more.
    #[command(alias = "create")]
    Up(Box<Up>),
    /// Show the state of each node
    ///
    /// The exit code is 0 if the cluster is healthy, 1 if it is degraded, and 4 if it does not
    /// exist.
    Status(Status),
    /// Open the dashboard of a cluster in a browser, and cause faults with a click
    ///
    /// If there is no cluster yet, this command starts one.
    View(View),
    /// Show the logs of the nodes, sorted by time
    ///
    /// For nodes with Debian, this is the journal of quorate.service.
    Logs(Logs),
    /// Run a command in a node
    ///
    /// If the command is a single argument, it is passed to `sh -c`.
    Exec(Exec),
    /// Open a shell in a node
    #[command(alias = "ssh")]
    Shell {
        /// The node
        #[arg(value_name = "H")]
        node: String,
        /// Run this command instead of a shell
        #[arg(last = true)]
        command: Vec<String>,
    },
    /// Copy files to, from or between nodes
    Cp {
        /// The source: a path on this machine, or H:PATH for a path in node H
        source: String,
        /// The target: a path on this machine, H:PATH for node H, h1,h2:PATH for several nodes, or
        /// all:PATH for every node
        target: String,
    },
    /// Copy a directory to a node, and deploy it from there to all nodes
    Deploy(Deploy),
    /// Kill nodes immediately, like a power failure
    Kill(Nodes),
    /// Shut nodes down cleanly
    Stop(Nodes),
    /// Start killed or stopped nodes
    Start(Nodes),
    /// Stop nodes and start them again
    Restart(Nodes),
    /// Freeze nodes until you run `unpause`
    ///
    /// Rootless Docker and Podman need cgroup v2 for this.
    Pause(Nodes),
    /// Resume paused nodes
    Unpause(Nodes),
    /// Add and remove nodes while the cluster runs
    #[command(subcommand)]
    Node(NodeVerb),
    #[command(flatten)]
    Cut(CutVerb),
    /// List the current faults: network faults, and stopped or paused nodes
    Faults,
    /// Save the data of a cluster to a file, or start a cluster from such a file
    #[command(subcommand)]
    Snapshot(SnapshotVerb),
    /// Remove a cluster and its data
    ///
    /// The data is kept only if you started the cluster with `up --persist`.
    Down {
        /// Remove all clusters that `cargo xtask` has created
        #[arg(long)]
        all: bool,
        /// Also remove the data that `up --persist` kept
        #[arg(long)]
        volumes: bool,
    },
    // Without this, the error for these words would suggest `delay`.
    #[command(hide = true, aliases = ["destroy", "remove", "rm"])]
    Delete {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        _words: Vec<String>,
    },
    /// List clusters
    Ls,
    /// Remove old images, and any clusters that were left behind when a command was killed
    Gc {
        /// The minimum age at which `gc` treats a cluster as abandoned
        ///
        /// Normally, `gc` removes a temporary or unfinished cluster if the command that created it
        /// has ended. Sometimes `gc` cannot find out whether that command has ended. This happens
        /// if the command was started on another machine, in a container, or before the last
        /// reboot. In these cases, `gc` uses the cluster's age instead.
        #[arg(long, default_value = "1h", value_parser = duration::parse)]
        older_than: Duration,
        /// Only list what would be removed
        #[arg(long)]
        dry_run: bool,
    },
    /// Print the JSON Schema of a command's --json output
    Schema {
        /// Print the schema for this command only [default: all commands]
        verb: Option<String>,
        /// Check the JSON on standard input against the schema, instead of printing the schema
        #[arg(long, requires = "verb")]
        check: bool,
    },
    /// Write the Docker Compose files for the sample clusters into the directory compose/
    ///
    /// These clusters have fixed subnets and ports, and their nodes have no limits on memory or
    /// processors. 3-node.yaml has three voters, and 5-node.yaml has three voters and two spares.
    /// The nodes of 3-node-faults.yaml may change their network settings.
    Compose {
        /// Change nothing; fail if a file is out of date
        #[arg(long)]
        check: bool,
        /// Write the Compose file of only this sample cluster. The file `.env` is written too
        #[arg(long, value_parser = compose::presets())]
        preset: Option<String>,
    },
}

/// An operating system for the nodes.
#[derive(Clone, Copy, clap::ValueEnum)]
enum Os {
    /// Debian 13 with systemd and a package repository
    Debian,
}

/// The settings of a new cluster.
#[derive(clap::Args)]
pub(crate) struct Shape {
    /// Number of nodes
    #[arg(long, default_value_t = 3)]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=i64::from(names::MOST_NODES)))]
    pub nodes: u8,
    /// Number of voters [default: 3, or all nodes if there are fewer]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=i64::from(names::MOST_NODES)))]
    pub voters: Option<u8>,
    /// Boot this operating system in the nodes, with the agent as quorate.service. Rootless Docker
    /// and Podman need cgroup v2 for this [default: the nodes run only the agent]
    #[arg(long, value_enum)]
    os: Option<Os>,
    /// Let the nodes install these Debian packages too. Their repository always offers nginx,
    /// haproxy, curl, dbus and etcd-server
    #[arg(long, value_name = "A,B", requires = "os", value_delimiter = ',')]
    #[arg(value_parser = image::package_name)]
    packages: Vec<String>,
    /// Cut the cluster off from other networks, and publish no ports
    #[arg(long)]
    pub(crate) internal: bool,
    /// Let the nodes change their own addresses, routes and firewalls. To partition such a cluster,
    /// this machine needs nft and tc
    #[arg(long)]
    pub(crate) allow_net_admin: bool,
    /// Run the agents without TLS
    #[arg(long)]
    pub insecure: bool,
    /// Memory limit of each node, in bytes or with the suffix k, m or g [default: 256m; 1g with
    /// --os]
    #[arg(long, value_name = "SIZE", value_parser = limits::memory)]
    pub memory: Option<i64>,
    /// Number of processors that each node may use, such as 0.5 or 2
    #[arg(long, value_name = "N", default_value = "1", value_parser = limits::cpus)]
    pub cpus: i64,
    /// Private /24 subnet for the nodes [default: a free subnet in 10.91.0.0/16]
    #[arg(long, value_name = "CIDR", value_parser = addresses::parse_subnet)]
    pub subnet: Option<[u8; 3]>,
    /// Publish the nodes' client ports on this machine: h1 on PORT + 1, h2 on PORT + 2, and so on
    /// [default: a free port range]
    #[arg(long, value_name = "PORT", value_parser = addresses::parse_ports)]
    #[arg(conflicts_with = "internal")]
    pub(crate) publish_base: Option<u16>,
    #[command(flatten)]
    pub given: Given,
}

impl Shape {
    /// The settings of Debian, if the nodes run it.
    pub(crate) fn debian(&self) -> Option<Debian> {
        self.os.map(|Os::Debian| Debian { packages: self.packages.clone() })
    }

    /// Builds the settings of the requested cluster, with `image` as the nodes' image.
    pub(crate) fn wanted(&self, cluster: &str, image: &Prepared) -> Wanted {
        self.of_image(cluster, (&image.tag, &image.key))
    }

    /// Builds the settings of the requested cluster. `tag` is the tag of the nodes' image, and
    /// `key` is a digest of that image's build inputs.
    fn of_image(&self, cluster: &str, (tag, key): (&str, &str)) -> Wanted {
        let debian = self.os.is_some();
        let memory = if debian { limits::DEBIAN_MEMORY } else { limits::MEMORY };
        Wanted {
            cluster: cluster.to_owned(),
            nodes: self.nodes,
            voters: self.voters.unwrap_or(3).min(self.nodes),
            lease: Lease::Keep,
            agent: if self.insecure { Agent::Insecure } else { Agent::Switchable },
            debian,
            machines: None,
            net_admin: self.allow_net_admin,
            internal: self.internal,
            persist: false,
            memory: self.memory.unwrap_or(memory),
            nano_cpus: self.cpus,
            site: Site { subnet: self.subnet, ports: self.publish_base },
            image: tag.to_owned(),
            image_key: key.to_owned(),
        }
    }
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  cargo xtask cluster up                                 three nodes
  cargo xtask cluster up --os debian                     with systemd and apt
  cargo xtask cluster up --deploy examples/hello/site    deploy this directory")]
pub(crate) struct Up {
    #[command(flatten)]
    pub shape: Shape,
    /// Print the steps without running them
    #[arg(long)]
    pub plan: bool,
    /// If the cluster exists with other settings, delete it and its data, and create it again
    #[arg(long)]
    pub(crate) recreate: bool,
    /// How long to wait for the cluster to become ready, and for each step on the way. Try 10m on a
    /// very slow machine [default: as long as it makes progress]
    #[arg(long, value_parser = duration::parse)]
    pub wait: Option<Duration>,
    /// Do not wait until the cluster is ready
    #[arg(long, conflicts_with = "wait")]
    pub(crate) no_wait: bool,
    /// Keep all nodes if the command fails
    #[arg(long)]
    pub(crate) keep_on_failure: bool,
    /// Keep the data of the nodes in volumes that survive `down`
    #[arg(long)]
    pub(crate) persist: bool,
    /// Do not start agents in the nodes
    #[arg(long, conflicts_with_all = ["voters", "insecure"])]
    pub(crate) no_agents: bool,
    /// Start the nodes that this example needs, and copy its first files to them, so that you can
    /// follow its page. `cargo xtask examples run --list` lists the examples
    #[arg(long, value_name = "NAME", conflicts_with_all = ["nodes", "voters", "no_agents"])]
    pub example: Option<String>,
    /// Deploy this directory when the cluster is ready. The agents then follow deploys instead of
    /// a graph file
    #[arg(long, value_name = "DIR")]
    #[arg(conflicts_with_all = ["no_agents", "insecure", "example", "no_wait"])]
    pub deploy: Option<PathBuf>,
    /// The settings of the example that was selected with `--example`.
    #[arg(skip)]
    pub described: Option<Example>,
    /// How many nodes to start at the same time
    #[arg(long, default_value_t = limits::PARALLEL as u8)]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=i64::from(names::MOST_NODES)))]
    pub parallel: u8,
}

impl Up {
    /// If `--example` is given, copies the nodes' number and system from that example.
    ///
    /// # Errors
    /// Fails if the example does not exist.
    pub(crate) fn describe(&mut self, examples: Examples) -> anyhow::Result<()> {
        let Some(name) = &self.example else { return Ok(()) };
        let example = examples(name)?;
        (self.shape.nodes, self.shape.voters) = (example.nodes, Some(example.voters));
        self.shape.internal |= example.is_internal;
        if let Some(debian) = &example.debian {
            self.shape.os = Some(Os::Debian);
            self.shape.packages.extend_from_slice(&debian.packages);
        }
        self.described = Some(example);
        Ok(())
    }

    fn has_no_agents(&self) -> bool {
        self.no_agents || self.agent_of_example() == Some(Agent::Manual)
    }

    /// The programs for the nodes.
    pub(crate) fn given(&self) -> Given {
        Given { bundles_etcd: self.has_no_agents(), ..self.shape.given.clone() }
    }

    /// Builds the settings of the requested cluster from the arguments of `up`. `image` is a pair:
    /// the tag of the nodes' image, and the digest of the image's inputs.
    pub(crate) fn wanted(&self, cluster: &str, image: (&str, &str)) -> Wanted {
        let mut wanted = Wanted { persist: self.persist, ..self.shape.of_image(cluster, image) };
        if self.has_no_agents() {
            wanted.agent = Agent::Manual;
        } else if self.is_for_deploys() {
            wanted.agent = Agent::Switchable;
        }
        wanted
    }

    /// Whether the nodes apply deploys from the start.
    pub(crate) fn is_for_deploys(&self) -> bool {
        self.deploy.is_some() || self.agent_of_example() == Some(Agent::Empty)
    }

    fn agent_of_example(&self) -> Option<Agent> {
        self.described.as_ref().map(|example| example.agent)
    }
}

#[derive(clap::Args)]
pub(crate) struct Status {
    /// Keep updating the output until you press q or Ctrl-C
    #[arg(long)]
    pub watch: bool,
    /// Only show whether the nodes are running; omit the status of their agents
    #[arg(long, conflicts_with = "watch")]
    pub(crate) nodes_only: bool,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  cargo xtask cluster view                         open the page
  cargo xtask cluster view --no-open --port 8080   only print its link

A new cluster runs the example `hello`. Ctrl-C stops the viewer, but not the cluster. \
The dashboard listens on 127.0.0.1. To see it from another machine, forward its port with SSH. \
Anyone with its link can kill the nodes and read their logs and exports, but cannot read secrets.")]
pub(crate) struct View {
    /// Print the link, but do not open a browser
    #[arg(long)]
    pub(crate) no_open: bool,
    /// The port to listen on [default: a free port]
    #[arg(long)]
    pub(crate) port: Option<u16>,
    /// The URL that you open in the browser, if a proxy forwards it to the port [default: in a
    /// codespace, the URL of the forwarded port]
    #[arg(long, value_name = "URL")]
    pub(crate) forwarded_url: Option<String>,
}

#[derive(clap::Args)]
pub(crate) struct Logs {
    /// Print new lines as they appear
    #[arg(short, long)]
    pub follow: bool,
    /// Show only the logs of these nodes; separate several with commas
    #[arg(value_name = "H")]
    pub nodes: Vec<String>,
    /// Show only the logs of this node; may be repeated
    #[arg(long, value_name = "H")]
    pub node: Vec<String>,
    /// Show only recent lines, for example from the last 30s or 2m
    #[arg(long, value_parser = duration::parse)]
    pub since: Option<Duration>,
    /// Start with the last N lines of each node
    #[arg(long, value_name = "N")]
    pub(crate) tail: Option<usize>,
    /// Show only lines that match this regular expression
    #[arg(long, value_name = "RE")]
    pub grep: Option<regex::Regex>,
    /// Print the time before each line, in UTC
    #[arg(long)]
    pub(crate) utc: bool,
}

#[derive(clap::Args)]
#[command(after_help = "Exits with the exit code of the command, or with 6 after a timeout. With \
 several nodes, the exit code is 1 if all of them failed, and 8 if only some failed.")]
pub(crate) struct Exec {
    /// The nodes to run the command in, or `all`; separate several with commas
    #[arg(required_unless_present = "all")]
    pub node: Option<String>,
    /// Run the command in every node
    #[arg(long, conflicts_with = "node")]
    pub all: bool,
    /// Read standard input to its end, and pass it to the command in each node
    #[arg(short = 'i', long)]
    pub(crate) stdin: bool,
    /// Kill the command after this time
    #[arg(long, default_value = "10s", value_parser = duration::parse)]
    pub timeout: Duration,
    /// Run the command in this directory; the book and `cluster shell` use /root [default: /]
    #[arg(long, value_name = "DIR")]
    pub workdir: Option<String>,
    /// The command
    #[arg(last = true, required = true)]
    pub command: Vec<String>,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  cargo xtask cluster deploy examples/hello/site
  cargo xtask cluster deploy examples/deploy/site --on h1 --message 'new motd'
  cargo xtask cluster exec h1 -- quorate deploy status   which deploy runs where
  cargo xtask cluster exec h1 -- quorate deploy --help   all flags

A node on which you have written /etc/quorate/site.yaml \
applies that file instead, unless it is empty. To return the node to deploys, remove the file and \
deploy again. If h1 serves a page on port 8080 after the deploy, the command prints its link.
The exit code is that of `quorate deploy`.")]
pub(crate) struct Deploy {
    /// The directory or single graph file to deploy
    #[arg(value_name = "DIR")]
    pub directory: PathBuf,
    /// Flags to pass to `quorate deploy`
    #[arg(value_name = "FLAGS", trailing_var_arg = true, allow_hyphen_values = true)]
    pub flags: Vec<String>,
}

impl Deploy {
    /// Takes the toolkit's flags out of those for `quorate deploy`. clap passes on everything after
    /// the first flag that it does not know.
    pub(crate) fn move_own_flags(&mut self, global: &mut Global) -> Result<(), clap::Error> {
        let mut own = Vec::new();
        let mut words = std::mem::take(&mut self.flags).into_iter();
        while let Some(word) = words.next() {
            match word.as_str() {
                "--name" | "--engine" => {
                    own.push(word);
                    own.extend(words.next());
                }
                "--json" | "--quiet" | "-q" | "--no-color" => own.push(word),
                _ if word.starts_with("--name=") || word.starts_with("--engine=") => own.push(word),
                _ => self.flags.push(word),
            }
        }

        let command = Global::augment_args(clap::Command::new("cargo xtask cluster deploy"));
        let matches = command.no_binary_name(true).try_get_matches_from(own)?;
        let late = Global::from_arg_matches(&matches)?;
        let is_given = |flag| matches.value_source(flag) == Some(ValueSource::CommandLine);
        if is_given("name") {
            global.name = late.name;
        }
        if is_given("engine") {
            global.engine = late.engine;
        }
        global.json |= late.json;
        global.quiet |= late.quiet;
        global.no_color |= late.no_color;
        Ok(())
    }
}

#[derive(clap::Args)]
pub(crate) struct Nodes {
    /// The nodes, or `all`
    #[arg(value_name = "H", required_unless_present = "all")]
    pub nodes: Vec<String>,
    /// All nodes
    #[arg(long, conflicts_with = "nodes")]
    pub all: bool,
}

/// Commands that create and remove network faults.
#[derive(Subcommand)]
pub(crate) enum CutVerb {
    /// Block the traffic between two groups of nodes
    Partition(Partition),
    /// Cut each given node off from all other nodes
    Isolate(Isolate),
    /// Connect the nodes in a ring, so that each node reaches only its two neighbours
    Ring(CutArgs),
    /// Split the cluster into two halves, but let one node reach both
    Bridge {
        /// The node that can still reach all other nodes
        #[arg(value_name = "H")]
        node: String,
        #[command(flatten)]
        manner: CutArgs,
    },
    /// Drop some packets that a node receives from other nodes
    Loss {
        /// The nodes, followed by the percentage of packets to drop, such as `h3 20%` or
        /// `h2,h3 20%`
        #[arg(value_name = "H", required = true)]
        nodes: Vec<String>,
        /// Percentage of packets to drop
        #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(1..=100))]
        pct: Option<u32>,
        /// Drop only packets from these nodes
        #[arg(long = "from", value_name = "H")]
        to: Vec<String>,
        #[command(flatten)]
        lasting: Lasting,
    },
    /// Add latency between a node and the other nodes
    Delay {
        /// One or more nodes and then the delay, such as `h2 50ms` or `h2,h3 50ms`
        #[arg(value_name = "H", required = true)]
        nodes: Vec<String>,
        /// Delay in milliseconds
        #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u32).range(1..=10_000))]
        ms: Option<u32>,
        /// Random variation of the delay in milliseconds
        #[arg(long, value_name = "MS", default_value_t = 0)]
        #[arg(value_parser = clap::value_parser!(u32).range(0..=5_000))]
        jitter: u32,
        /// Add latency only between the node and these other nodes
        #[arg(long, value_name = "H")]
        to: Vec<String>,
        #[command(flatten)]
        lasting: Lasting,
    },
    /// Limit how fast a node can send
    Rate {
        /// The nodes, followed by the rate, such as `h1 500kbit` or `h1,h2 500kbit`
        #[arg(value_name = "H", required = true)]
        nodes: Vec<String>,
        /// Limit in kbit/s
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(8..=20_000))]
        kbit: Option<u32>,
        /// Apply the limit only to packets that are sent to these nodes
        #[arg(long, value_name = "H")]
        to: Vec<String>,
        #[command(flatten)]
        lasting: Lasting,
    },
    /// Remove the network faults of the given nodes, or of all nodes
    Heal {
        /// The nodes
        #[arg(value_name = "H")]
        nodes: Vec<String>,
    },
}

impl CutVerb {
    /// Checks that `loss`, `delay` and `rate` have a valid amount.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        let taken = match self {
            CutVerb::Loss { nodes, pct, .. } => Measure::Loss.take(nodes, *pct),
            CutVerb::Delay { nodes, ms, .. } => Measure::Delay.take(nodes, *ms),
            CutVerb::Rate { nodes, kbit, .. } => Measure::Rate.take(nodes, *kbit),
            _ => return Ok(()),
        };
        taken.map(drop)
    }
}

impl Verb {
    /// The value of `--wait`.
    pub(crate) fn wait(&self) -> Option<Duration> {
        match self {
            Verb::Up(up) => up.wait,
            Verb::Node(NodeVerb::Add { manner, .. } | NodeVerb::Rm { manner, .. }) => manner.wait,
            _ => None,
        }
    }
}

#[derive(Subcommand)]
pub(crate) enum NodeVerb {
    /// Add nodes, and wait until they are ready
    ///
    /// The new nodes become voters if the cluster has too few voters.
    Add {
        /// Names of the new nodes [default: the first unused names among h1, h2, ...]
        #[arg(value_name = "H")]
        nodes: Vec<String>,
        /// How many nodes to add
        #[arg(long, default_value_t = 1, conflicts_with = "nodes")]
        #[arg(value_parser = clap::value_parser!(u8).range(1..=i64::from(names::MOST_NODES)))]
        count: u8,
        /// Make each new node a voter, by raising the desired cluster size
        #[arg(long)]
        voter: bool,
        #[command(flatten)]
        manner: ResizeArgs,
    },
    /// Remove nodes from the cluster, then delete them and their data
    Rm {
        /// The nodes
        #[arg(value_name = "H", required = true)]
        nodes: Vec<String>,
        /// Delete the nodes immediately, without waiting for them to leave the cluster
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        manner: ResizeArgs,
    },
}

#[derive(Subcommand)]
pub(crate) enum SnapshotVerb {
    /// Save the data of the cluster
    Save {
        /// The file to write
        file: PathBuf,
    },
    /// Start a new cluster from a saved file; choose an unused cluster name with --name
    Restore {
        /// A file that `save` wrote
        file: PathBuf,
        #[command(flatten)]
        shape: Box<Shape>,
    },
}

#[derive(clap::Args)]
pub(crate) struct ResizeArgs {
    /// Print the steps without running them
    #[arg(long)]
    pub plan: bool,
    /// How long to wait for the cluster to become ready, and for each step on the way. Try 10m on a
    /// very slow machine [default: as long as it makes progress]
    #[arg(long, value_parser = duration::parse)]
    pub wait: Option<Duration>,
    /// Do not wait until the cluster is ready
    #[arg(long, conflicts_with = "wait")]
    pub(crate) no_wait: bool,
}

#[derive(clap::Args)]
pub(crate) struct Partition {
    /// Nodes on one side of the partition; separate several with commas
    #[arg(value_name = "A")]
    pub one: String,
    /// Nodes on the other side [default: all other nodes]
    #[arg(long, value_name = "B")]
    pub from: Option<String>,
    /// Block only one direction: the nodes in A cannot send packets to the nodes in B
    #[arg(long)]
    pub(crate) one_way: bool,
    #[command(flatten)]
    pub manner: CutArgs,
}

#[derive(clap::Args)]
pub(crate) struct Isolate {
    /// The nodes; separate several with commas
    #[arg(value_name = "H", required = true)]
    pub nodes: Vec<String>,
    #[command(flatten)]
    pub manner: CutArgs,
}

#[derive(clap::Args)]
pub(crate) struct Lasting {
    /// Remove the fault after this time, such as 30s or 2m
    #[arg(long = "for", value_name = "DURATION", value_parser = duration::parse)]
    pub(crate) lasting: Option<Duration>,
}

#[derive(clap::Args)]
pub(crate) struct CutArgs {
    /// How to block the traffic
    #[arg(long, value_enum, default_value_t = cuts::Mode::Drop)]
    pub mode: cuts::Mode,
    /// Remove the fault after this time, such as 30s or 2m
    #[arg(long = "for", value_name = "DURATION", value_parser = duration::parse)]
    pub(crate) lasting: Option<Duration>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deploy_takes_the_name_of_the_cluster_anywhere() {
        for line in [
            "cluster --name x deploy site --message hi --yes",
            "cluster deploy site --message hi --name x --yes",
            "cluster deploy site --message hi --yes -q --name=x",
        ] {
            let command = Args::augment_args(clap::Command::new("cluster"));
            let matches = command.try_get_matches_from(line.split(' ')).unwrap();
            let Args { mut global, verb } = Args::from_arg_matches(&matches).unwrap();
            let Verb::Deploy(mut deploy) = verb else { panic!("{line}") };

            deploy.move_own_flags(&mut global).unwrap();
            assert_eq!(global.name, "x", "{line}");
            assert_eq!(deploy.flags, ["--message", "hi", "--yes"], "{line}");
        }
    }
}
