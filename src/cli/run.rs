//! `quorate run`: parses the options and converts them to the agent's settings.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Subcommand, ValueEnum};

use super::flags::{self, Flag, Shared as _};
use super::logging::{self, LogFormat};
use super::outcome::{CommandResult, Completed};
use quorate_agent::{Converged, Input, MetricsSettings, Settings};
use quorate_base::duration::DurationError;
use quorate_base::ident::HostName;
use quorate_cluster::records::timers::Timers;
use quorate_cluster::runtime::ClusterSettings;
use quorate_exchange::deploys::SITE_FILE;
use quorate_fleet::{CommandError, once};

const HELP: &str = "\
Examples:
  quorate run yaml site.yaml                     keep a local file applied
  quorate run --hostname h1 --client-urls http://127.0.0.1:2379 empty
                                                 create a cluster
  quorate run --hostname h2 --seeds http://127.0.0.1:2379 \\
      --client-urls http://127.0.0.1:2381 \\
      --server-urls http://127.0.0.1:2382 empty  join it from the same machine

You rarely type this command, because `quorate host add` installs a service that runs it. The \
agent creates or joins a cluster if you pass --seeds, --ideal-cluster-size, --client-urls or \
--server-urls. Otherwise, the agent runs without a cluster. A new agent that runs as root and \
applies deploys uses TLS, unless you write a URL with http://.

The variable QUORATE_LOG filters the log, as in `warn,quorate_agent=debug`.

Exit codes:
  0    the agent was stopped, or it converged without a problem
  1    the graph has a mistake, or an error stopped the agent
  2    invalid command line
  3    the agent refused to start, for example because a port is in use
  4    --max-runtime expired
  5    with --converged-timeout: something failed, such as a resource
  130  a second signal (SIGINT) forced the agent to stop
  137  a third signal forced the agent to stop
  143  a second signal (SIGTERM) forced the agent to stop";

/// Arguments of `run`. A flag that takes a list may be repeated. It may also hold several values,
/// separated by commas or semicolons.
// Describe each flag in one paragraph, and no value of an enum. Otherwise, clap switches `--help`
// to its long layout, which doubles the number of lines.
#[derive(clap::Args)]
#[command(after_help = HELP, next_line_help = true)]
pub(super) struct Args {
    #[command(subcommand)]
    front_end: FrontEnd,

    /// Read more collect rules from this file. Collect rules select which exports of other hosts
    /// this host applies. The rules in the graph file take precedence
    #[arg(
        long,
        global = true,
        env = "QUORATE_COLLECT",
        value_name = "FILE",
        help_heading = "Host"
    )]
    collect: Option<PathBuf>,
    /// Decrypt the site's secrets with the private key in this file. The program `age` must be
    /// installed
    #[arg(
        long,
        global = true,
        env = "QUORATE_AGE_IDENTITY",
        value_name = "FILE",
        help_heading = "Host"
    )]
    age_identity: Option<PathBuf>,
    /// Name of this host [default: the machine's name]
    #[arg(
        long,
        global = true,
        env = "QUORATE_HOSTNAME",
        value_name = "NAME",
        help_heading = "Host"
    )]
    hostname: Option<String>,
    /// Directory for the agent's state [default: $STATE_DIRECTORY if systemd sets it,
    /// /var/lib/quorate/HOST for root, or ~/.local/state/quorate/HOST]
    #[arg(
        long,
        visible_alias = "state-dir",
        global = true,
        env = "QUORATE_PREFIX",
        value_name = "DIR",
        help_heading = "Host"
    )]
    prefix: Option<PathBuf>,
    /// Use a temporary state directory, and leave the cluster when the agent stops
    #[arg(
        long,
        global = true,
        env = "QUORATE_TMP_PREFIX",
        conflicts_with = "prefix",
        help_heading = "Host"
    )]
    tmp_prefix: bool,

    /// Join a cluster through the client URLs of its hosts
    #[arg(
        long,
        short,
        global = true,
        env = "QUORATE_SEEDS",
        value_name = "URL",
        value_delimiter = ',',
        help_heading = "Cluster"
    )]
    seeds: Vec<String>,
    /// URLs at which etcd listens for clients [default: http://127.0.0.1:2379]
    #[arg(
        long,
        global = true,
        env = "QUORATE_CLIENT_URLS",
        value_name = "URL",
        value_delimiter = ',',
        help_heading = "Cluster"
    )]
    client_urls: Vec<String>,
    /// URLs at which etcd listens for other members [default: http://127.0.0.1:2380]
    #[arg(
        long,
        visible_alias = "peer-urls",
        global = true,
        env = "QUORATE_SERVER_URLS",
        value_name = "URL",
        value_delimiter = ',',
        help_heading = "Cluster"
    )]
    server_urls: Vec<String>,
    /// Client URLs that this host advertises to other hosts [default: --client-urls]
    #[arg(
        long,
        global = true,
        env = "QUORATE_ADVERTISE_CLIENT_URLS",
        value_name = "URL",
        value_delimiter = ',',
        help_heading = "Cluster"
    )]
    advertise_client_urls: Vec<String>,
    /// Peer URLs that this host advertises to other members [default: --server-urls]
    #[arg(
        long,
        alias = "advertise-peer-urls",
        global = true,
        env = "QUORATE_ADVERTISE_SERVER_URLS",
        value_name = "URL",
        value_delimiter = ',',
        help_heading = "Cluster"
    )]
    advertise_server_urls: Vec<String>,
    /// Desired number of voters, if this host creates the cluster [default: 5]
    #[arg(long, global = true, env = "QUORATE_IDEAL_CLUSTER_SIZE", value_name = "N",
        value_parser = clap::value_parser!(u16).range(1..=7), help_heading = "Cluster")]
    ideal_cluster_size: Option<u16>,
    /// How long a voter may be unreachable before it counts as dead and can be replaced [default:
    /// 1m]
    #[arg(long, global = true, env = "QUORATE_DEAD_AFTER", value_name = "DURATION",
        value_parser = flags::seconds(1..=flags::DAY_SECONDS), help_heading = "Cluster")]
    dead_after: Option<Duration>,
    /// Never shrink automatically below this number of voters, if this host creates the cluster
    /// [default: 1]
    #[arg(long, global = true, env = "QUORATE_MIN_CLUSTER_SIZE", value_name = "N",
        value_parser = clap::value_parser!(u16).range(1..=7), help_heading = "Cluster")]
    min_cluster_size: Option<u16>,
    /// Allow an even number of voters, if this host creates the cluster
    #[arg(long, global = true, env = "QUORATE_ALLOW_EVEN", help_heading = "Cluster")]
    allow_even: bool,
    /// Where this host is, such as its rack. The cluster spreads its voters over different zones
    #[arg(
        long,
        global = true,
        env = "QUORATE_ZONE",
        value_name = "ZONE",
        help_heading = "Cluster"
    )]
    zone: Option<String>,
    /// Let etcd check membership changes too (--strict-reconfig-check). Changes then take longer,
    /// and a dead voter is removed before its replacement is added
    #[arg(long, global = true, env = "QUORATE_ETCD_STRICT", help_heading = "Cluster")]
    etcd_strict: bool,
    /// Whether the host leaves the cluster on SIGINT (Ctrl-C)
    #[arg(
        long,
        global = true,
        env = "QUORATE_ON_INT",
        value_name = "WHAT",
        default_value = "leave",
        help_heading = "Cluster"
    )]
    on_int: OnSignal,
    /// Whether the host leaves the cluster on SIGTERM
    #[arg(
        long,
        global = true,
        env = "QUORATE_ON_TERM",
        value_name = "WHAT",
        default_value = "stay",
        help_heading = "Cluster"
    )]
    on_term: OnSignal,
    /// Do not rejoin automatically after the cluster has removed this host's etcd member
    #[arg(long, global = true, env = "QUORATE_NO_REJOIN", help_heading = "Cluster")]
    no_rejoin: bool,
    /// Size limit of etcd's database in MiB. Use the same value on all hosts [default: 2048]
    #[arg(long, global = true, env = "QUORATE_ETCD_QUOTA", value_name = "MIB",
        value_parser = clap::value_parser!(u64).range(4..=8_192), help_heading = "Cluster")]
    etcd_quota: Option<u64>,
    /// How often etcd's leader sends a heartbeat. Use the same value on all hosts [default: a tenth
    /// of --etcd-election]
    #[arg(
        long,
        global = true,
        env = "QUORATE_ETCD_HEARTBEAT",
        value_name = "DURATION",
        value_parser = flags::parse_millis,
        help_heading = "Cluster"
    )]
    etcd_heartbeat: Option<u32>,
    /// How long the voters wait for a heartbeat before they elect a new leader. Use the same value
    /// on all hosts; 200ms suits a single data centre [default: 1s]
    #[arg(
        long,
        global = true,
        env = "QUORATE_ETCD_ELECTION",
        value_name = "DURATION",
        value_parser = flags::parse_millis,
        help_heading = "Cluster"
    )]
    etcd_election: Option<u32>,
    /// Join as a client, which never runs etcd
    #[arg(
        long,
        global = true,
        env = "QUORATE_NO_SERVER",
        requires = "seeds",
        help_heading = "Cluster"
    )]
    no_server: bool,
    /// Allow http:// URLs that other machines can reach. Anyone on the network can then read and
    /// change all data in etcd
    #[arg(long, global = true, env = "QUORATE_INSECURE_NETWORK", help_heading = "Cluster")]
    insecure_network: bool,

    #[command(flatten)]
    tls: super::tls::Args,
    #[command(flatten)]
    mgmt: super::mgmt::Args,

    /// Exit when nothing has changed for this long
    #[arg(
        long,
        short = 't',
        global = true,
        env = "QUORATE_CONVERGED_TIMEOUT",
        value_name = "DURATION",
        value_parser = parse_idle_seconds,
        allow_negative_numbers = true,
        conflicts_with = "converger_timeout",
        help_heading = "When to exit"
    )]
    converged_timeout: Option<i64>,
    /// Keep running after --converged-timeout, and only log a message
    #[arg(
        long,
        global = true,
        env = "QUORATE_CONVERGED_TIMEOUT_NO_EXIT",
        help_heading = "When to exit"
    )]
    converged_timeout_no_exit: bool,
    /// As in mgmt: log a message when nothing has changed for this long
    #[arg(
        long,
        global = true,
        env = "QUORATE_CONVERGER_TIMEOUT",
        value_name = "DURATION",
        value_parser = parse_idle_seconds,
        allow_negative_numbers = true,
        help_heading = "When to exit"
    )]
    converger_timeout: Option<i64>,
    /// As in mgmt: exit after --converger-timeout
    #[arg(long, global = true, env = "QUORATE_CONVERGED_EXIT", help_heading = "When to exit")]
    converged_exit: bool,
    /// Exit with code 4 after this time
    #[arg(
        long,
        global = true,
        env = "QUORATE_MAX_RUNTIME",
        value_name = "DURATION",
        value_parser = flags::seconds(0..),
        help_heading = "When to exit"
    )]
    max_runtime: Option<Duration>,

    /// Only log what would change
    #[arg(shared = Flag::DryRun, global = true, env = "QUORATE_DRY_RUN")]
    #[arg(help_heading = "Behaviour")]
    dry_run: bool,
    /// The name of --dry-run in mgmt. An alias could not have a variable of its own
    #[arg(long, global = true, env = "QUORATE_NOOP", hide = true)]
    noop: bool,
    /// Like --dry-run for these kinds; `quorate test` uses it
    #[arg(long, global = true, env = "QUORATE_NOOP_KINDS", value_delimiter = ',', hide = true)]
    noop_kinds: Vec<String>,
    /// Accept `status`, `events`, `copy`, `retry` and `pause` from anyone who may deploy, even
    /// though this host runs a local graph file
    #[arg(long, global = true, env = "QUORATE_ANSWER_QUESTIONS", help_heading = "Behaviour")]
    answer_questions: bool,
    /// Remove this host's exports from the cluster as soon as the agent stops. By default, the
    /// exports stay for a minute, so that they survive a restart of the agent
    #[arg(long, global = true, env = "QUORATE_WITHDRAW", help_heading = "Behaviour")]
    withdraw: bool,
    /// Flush changes to disk before reporting that the host has finished its work
    #[arg(long, global = true, env = "QUORATE_DURABLE", help_heading = "Behaviour")]
    durable: bool,
    /// Run at most this many resources at once; 0 or less means no limit
    #[arg(
        long,
        global = true,
        env = "QUORATE_SEMA",
        value_name = "N",
        allow_negative_numbers = true,
        help_heading = "Behaviour"
    )]
    sema: Option<i64>,
    /// Do not reload the graph file when it changes
    #[arg(long, global = true, env = "QUORATE_NO_WATCH", help_heading = "Behaviour")]
    no_watch: bool,
    /// Format of the log. With `json`, each line is one object, whose fields `resource`, `kind` and
    /// `run` identify an attempt to apply a resource
    #[arg(
        long,
        global = true,
        env = "QUORATE_LOG_FORMAT",
        value_name = "FORMAT",
        default_value = "text",
        help_heading = "Behaviour"
    )]
    log_format: LogFormat,
    /// Serve Prometheus metrics at http://ADDR/metrics. ADDR is IP:PORT, IP or :PORT. If you omit
    /// ADDR, the agent uses 127.0.0.1:9233
    #[arg(
        long,
        global = true,
        env = "QUORATE_PROMETHEUS_LISTEN",
        value_name = "ADDR",
        value_parser = super::listen::parse_address,
        help_heading = "Behaviour"
    )]
    prometheus_listen: Option<SocketAddr>,
    /// Allow a metrics address that other machines can reach
    #[arg(long, global = true, env = "QUORATE_PUBLIC_METRICS", help_heading = "Behaviour")]
    public_metrics: bool,

    #[command(flatten)]
    puppet: super::puppet::Flags,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum OnSignal {
    Stay,
    Leave,
}

#[derive(Subcommand)]
enum FrontEnd {
    /// Apply a YAML graph file, and reload it when it changes
    #[command(after_help = HELP)]
    Yaml {
        /// The graph file, or `-` to read standard input once
        file: PathBuf,
    },
    /// Apply a program in mgmt's language mcl, and reload it when it changes
    #[command(after_help = HELP)]
    Lang {
        /// A .mcl file, or a directory with main.mcl or metadata.yaml. `quorate check`, `graph` and
        /// `explain` accept the same path
        path: PathBuf,
        #[command(flatten)]
        downloads: super::mcl::Downloads,
    },
    /// Apply Puppet 8 code, and recompile it when it changes
    #[command(after_help = HELP)]
    Puppet {
        /// A manifest, or an environment directory that contains manifests/
        path: PathBuf,
    },
    /// Start without a file, and apply what `quorate deploy` sends
    #[command(after_help = HELP)]
    Empty,
    /// Apply the site that `quorate apply` sends
    #[command(hide = true)]
    Stdin,
}

/// Runs the agent until it ends. `variables` lists options that were set by environment variables.
pub(super) fn run(args: Args, variables: Vec<(String, String)>) -> CommandResult {
    if let FrontEnd::Stdin = args.front_end {
        let settings = settings(args, variables).map_err(CommandError::usage);
        return super::setup::conclude(settings.and_then(once::run), true);
    }
    logging::start(args.log_format);
    for advice in args.mgmt.warnings() {
        tracing::warn!("{advice}");
    }
    for warning in super::variables::warnings() {
        tracing::warn!("{warning}");
    }
    match settings(args, variables) {
        Ok(settings) => Ok(Completed::default().with_code(quorate_agent::run(settings))),
        Err(refusal) => {
            quorate_agent::own_service::fallback::note_failure(&refusal);
            Err(CommandError::usage(refusal))
        }
    }
}

/// Converts the options to settings, or returns an error message.
fn settings(args: Args, variables: Vec<(String, String)>) -> Result<Settings, String> {
    let host = host_name(args.hostname.as_deref())
        .map_err(|refusal| quorate_agent::as_given(&variables, &refusal))?;
    let insecure_network = args.insecure_network;
    let usual = args.mgmt.metrics().then_some(super::listen::DEFAULT_ADDRESS);
    let metrics = args.prometheus_listen.or(usual);
    let is_public = args.public_metrics || insecure_network;
    let metrics = metrics.map(|address| MetricsSettings { address, insecure_network: is_public });
    let timers = Timers::new(args.etcd_heartbeat, args.etcd_election).map_err(|e| e.to_string())?;
    // Standard input and pipes can be read only once, so do not reload them.
    let follow = !args.no_watch
        && !args.file().is_some_and(|file| quorate_agent::graph_file::read::is_stream(&file));
    let clustered = !args.seeds.is_empty()
        || args.ideal_cluster_size.is_some()
        || !args.client_urls.is_empty()
        || !args.server_urls.is_empty();
    let cluster = clustered.then(|| ClusterSettings {
        prefers_tls: false,
        seeds: list(args.seeds),
        client_urls: list(args.client_urls),
        server_urls: list(args.server_urls),
        advertise_client_urls: list(args.advertise_client_urls),
        advertise_server_urls: list(args.advertise_server_urls),
        ideal_size: args.ideal_cluster_size,
        min_size: args.min_cluster_size,
        allow_even: args.allow_even,
        zone: args.zone,
        etcd_strict: args.etcd_strict,
        quota_bytes: args.etcd_quota.map(|mib| mib << 20),
        timers,
        no_server: args.no_server,
        no_rejoin: args.no_rejoin,
        insecure_network,
        dead_after: args.dead_after,
        tls: args.tls.into(),
    });
    let converged = match (args.converged_timeout, args.converger_timeout) {
        (Some(seconds), _) => converged(seconds, !args.converged_timeout_no_exit),
        (None, Some(seconds)) => converged(seconds, args.converged_exit),
        (None, None) => None,
    };
    Ok(Settings {
        host,
        named: args.hostname.is_some(),
        variables,
        prefix: args.prefix,
        tmp_prefix: args.tmp_prefix,
        input: match args.front_end {
            FrontEnd::Yaml { file } if file.join(SITE_FILE).is_file() => {
                Input::Yaml(file.join(SITE_FILE))
            }
            FrontEnd::Yaml { file } if quorate_fleet::paths::is_program(&file) => Input::Mcl(file),
            FrontEnd::Yaml { file } => Input::Yaml(file),
            FrontEnd::Lang { path, downloads } => {
                downloads.reject()?;
                super::mcl::must_not_be_yaml(&path)?;
                Input::Mcl(path)
            }
            FrontEnd::Puppet { path } => Input::Puppet(path),
            FrontEnd::Empty | FrontEnd::Stdin => Input::Empty,
        },
        puppet: args.puppet.installation(),
        rules: args.collect,
        age_identity: args.age_identity,
        follow,
        noop: args.dry_run || args.noop,
        noop_kinds: args.noop_kinds,
        asker: None,
        secrets: Default::default(),
        labels: Default::default(),
        answer_questions: args.answer_questions,
        durable: args.durable,
        sema: args.sema.filter(|n| *n > 0).map(|n| u32::try_from(n).unwrap_or(u32::MAX)),
        converged,
        max_runtime: args.max_runtime.filter(|limit| !limit.is_zero()),
        cluster,
        leave_on_int: args.on_int == OnSignal::Leave,
        leave_on_term: args.on_term == OnSignal::Leave,
        withdraw: args.withdraw,
        metrics,
    })
}

impl Args {
    /// The graph file, if one was given.
    pub(super) fn file(&self) -> Option<PathBuf> {
        match &self.front_end {
            FrontEnd::Yaml { file } => Some(file.clone()),
            FrontEnd::Lang { .. } | FrontEnd::Puppet { .. } | FrontEnd::Empty | FrontEnd::Stdin => {
                None
            }
        }
    }
}

/// Reads a duration, or the negative number that turns a convergence timeout off.
fn parse_idle_seconds(text: &str) -> Result<i64, DurationError> {
    match text.parse() {
        Ok(seconds @ ..=0) => Ok(seconds),
        _ => flags::parse_seconds(text).map(i64::from),
    }
}

/// Converts a convergence timeout in seconds to [`Converged`] settings. A negative value disables
/// the timeout, as in the mgmt tool.
fn converged(seconds: i64, exit: bool) -> Option<Converged> {
    let seconds = u64::try_from(seconds).ok()?;
    Some(Converged { after: Duration::from_secs(seconds), exit })
}

pub(super) fn host_name(given: Option<&str>) -> Result<HostName, String> {
    if let Some(name) = given {
        return HostName::parse(name).map_err(|why| format!("--hostname {name}: {why}"));
    }
    let own =
        nix::unistd::gethostname().map_err(|e| format!("cannot read this machine's name: {e}"))?;
    let own = own.to_string_lossy();
    quorate_kinds::builtin::hostname::note_agent_has_machine_name();
    HostName::parse(&own).map_err(|why| {
        format!("cannot use the machine's name `{own}`: {why}; pass another one with --hostname")
    })
}

/// Splits values at semicolons and spaces, as mgmt does.
fn list(values: Vec<String>) -> Vec<String> {
    let split = |value: &String| -> Vec<String> {
        value.split([';', ' ']).filter(|v| !v.is_empty()).map(str::to_owned).collect()
    };
    values.iter().flat_map(split).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_values_are_split_at_semicolons_and_spaces() {
        let split = |text: &str| list(vec![text.to_owned()]);
        for text in ["a;b", "a b", "a; b"] {
            assert_eq!(split(text), ["a", "b"], "{text}");
        }
        assert!(split("").is_empty());
    }

    #[test]
    fn negative_timeout_disables_convergence() {
        assert_eq!(converged(-1, true), None);
        let at_once = Some(Converged { after: Duration::ZERO, exit: true });
        assert_eq!(converged(0, true), at_once);
    }
}
