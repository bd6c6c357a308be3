//! Reasons why an agent does not start. Each message says what is wrong, where, and what to do
//! next.

use std::io;
use std::path::PathBuf;

use thiserror::Error;

use super::tls::TlsError;

/// Why an agent does not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// Another agent uses the state directory.
    #[error(
        "state directory {} is in use by {holder}; give this agent its own --hostname or --prefix",
        folder.display()
    )]
    FolderInUse {
        /// The state directory.
        folder: PathBuf,
        /// Host, pid and start time of the agent that uses the directory.
        holder: String,
    },
    /// The state directory belongs to another host.
    #[error(
        "state directory {} belongs to host {owner}, not to {host}; give this agent its own \
         --prefix",
        folder.display()
    )]
    FolderOfOther {
        /// The state directory.
        folder: PathBuf,
        /// The host that owns the directory.
        owner: String,
        /// The host name that this agent uses.
        host: String,
    },
    /// The machine's name has changed since the last start.
    #[error(
        "this machine is now named {host}, but state directory {} belongs to {before}; to keep the \
         old name, pass --hostname {before}; to start as a new host, pass --hostname {host} and a \
         new --prefix",
        folder.display()
    )]
    Renamed {
        /// The state directory.
        folder: PathBuf,
        /// The previous name.
        before: String,
        /// The host name that the machine has now.
        host: String,
    },
    /// The state directory belongs to a cluster, but the agent was started in standalone mode.
    #[error(
        "state directory {} belongs to a cluster, but this agent was started without cluster \
         options; use the same options as last time ({options}); to run this host standalone, \
         run `quorate state reset` first",
        folder.display()
    )]
    OfCluster {
        /// The state directory.
        folder: PathBuf,
        /// The cluster options with which the agent was last started.
        options: String,
    },
    /// The directory contains files that are not part of an agent's state.
    #[error(
        "{} cannot be a state directory: {why}; set --prefix to an empty directory",
        folder.display()
    )]
    NoStateFolder {
        /// The directory.
        folder: PathBuf,
        /// Why the directory cannot be used.
        why: String,
    },
    /// The identity file of the state directory is damaged.
    #[error(
        "cannot use {} ({why}); rename the state directory and restart the agent, which then joins \
         as a new member",
        file.display()
    )]
    Damaged {
        /// The file.
        file: PathBuf,
        /// The problem.
        why: String,
    },
    /// The directory has etcd data but no `identity.json`.
    #[error(
        "{} contains etcd data that quorate did not create (identity.json is missing); give this \
         agent its own --prefix",
        folder.display()
    )]
    ForeignData {
        /// The directory.
        folder: PathBuf,
    },
    /// This member has lost its etcd data. It cannot copy the data from the other members, because
    /// too few of them are reachable.
    #[error(
        "the etcd data in {} {found}. Start the rest of the cluster, so that this host can fetch \
         a fresh copy",
        folder.display()
    )]
    DataGone {
        /// The state directory.
        folder: PathBuf,
        /// What is wrong with the data, for example "is missing". The error message includes this
        /// text.
        found: &'static str,
    },
    /// The state directory is a copy of a directory that another agent uses.
    #[error(
        "state directory {} is a copy from another machine ({host}{at}). Was this machine cloned? \
         Run `quorate state reset --new-identity`, then give this agent its own --hostname",
        folder.display()
    )]
    FolderCopied {
        /// The state directory.
        folder: PathBuf,
        /// The host whose directory was copied.
        host: String,
        /// Where the etcd of `host` runs, as text for the error message:
        /// ` at http://10.0.0.7:2379`. Empty if that host runs no etcd.
        at: String,
    },
    /// Another agent uses the host name.
    #[error(
        "host name {host} is already used by another agent ({who}); choose another name with \
         `--hostname`"
    )]
    HostTaken {
        /// The name.
        host: String,
        /// The instance ID and address of the other agent.
        who: String,
    },
    /// Another process uses a port.
    #[error(
        "port {port} on {address} is taken{by}; free it, or choose another port with \
         {flag}{advice}"
    )]
    PortTaken {
        /// The port.
        port: u16,
        /// The address.
        address: String,
        /// Which process uses the port, as text for the error message: ` by etcd (pid 401)`. Empty
        /// if the process is not visible.
        by: String,
        /// The flag that sets the port.
        flag: &'static str,
        /// Advice on stopping the program that uses the port. Empty if quorate does not recognise
        /// the program.
        advice: &'static str,
    },
    /// The address does not belong to this host.
    #[error(
        "cannot listen on {address} port {port}: {why}; use one of this host's addresses in \
         `{flag}`"
    )]
    NoAddress {
        /// The address.
        address: String,
        /// The port.
        port: u16,
        /// The system's error message.
        why: String,
        /// The flag that sets the address.
        flag: &'static str,
    },
    /// Other hosts would be unable to reach the advertised URL.
    #[error(
        "this agent would advertise {url}, which other hosts cannot reach; pass {flag} \
        {scheme}://ADDRESS:{port}"
    )]
    LoopbackAdvertised {
        /// The URL.
        url: String,
        /// The flag to change.
        flag: &'static str,
        /// The scheme (`http` or `https`) of the URL that the error message suggests.
        scheme: &'static str,
        /// The port of the URL that the error message suggests.
        port: u16,
    },
    /// Anybody on the network could read the metrics.
    #[error(
        "{url} would let anyone on the network read the metrics; pass `--public-metrics` to \
         allow this"
    )]
    InsecureNetwork {
        /// The URL.
        url: String,
    },
    /// The URL would let anybody on the network read and change the store.
    #[error(
        "{url} would let anyone on the network read and change the store; use https://, or pass \
         `--insecure-network` to allow this"
    )]
    OpenNetwork {
        /// The URL.
        url: String,
    },
    /// This host or a seed has a problem with certificates or tokens.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The seed URL has a peer port instead of a client port.
    #[error("{seed} is the peer port of {host}; use its client URL: --seeds {client}")]
    PeerPort {
        /// The URL that the user passed in `--seeds`.
        seed: String,
        /// The name of the host that the seed URL points to.
        host: String,
        /// The client URL that the user should pass in `--seeds` instead of the peer URL.
        client: String,
    },
    /// A seed URL contains the name of another host, but the name resolves to this host. No other
    /// seed is available.
    #[error(
        "seed {seed} points to this host, {host}, because /etc/hosts maps {name} to 127.0.1.1; \
         this often happens on a cloned machine; correct /etc/hosts, or use the seed's IP address"
    )]
    SeedIsHere {
        /// The seed as given.
        seed: String,
        /// The host name in the seed URL.
        name: String,
        /// This host.
        host: String,
    },
    /// The seed belongs to another cluster.
    #[error(
        "seed {seed} is in cluster {theirs}, but this host belongs to cluster {ours}; correct \
         `--seeds`, or run `quorate cluster rejoin` to join the seed's cluster"
    )]
    ForeignCluster {
        /// The seed.
        seed: String,
        /// The ID of the cluster that the seed belongs to.
        theirs: String,
        /// The ID of the cluster that this host belongs to.
        ours: String,
    },
    /// etcd cannot listen on a name that does not resolve.
    #[error(
        "etcd cannot listen on {name}: the name does not resolve on this host; use an IP \
         address, or add the name to DNS or /etc/hosts"
    )]
    Unresolved {
        /// The name.
        name: String,
    },
    /// The user passed an invalid URL in a command-line option.
    #[error("{flag} {url}: {why}")]
    BadUrl {
        /// The flag.
        flag: &'static str,
        /// The URL.
        url: String,
        /// The problem.
        why: &'static str,
    },
    /// This host must run etcd, but has no usable etcd program.
    #[error(
        "{why}; install etcd 3.4 or later (on Debian 12+ or Ubuntu 24.04+: apt install \
         etcd-server) or set its path in QUORATE_ETCD"
    )]
    NoEtcd {
        /// Why no usable etcd program was found.
        why: String,
    },
    /// The user passed `--no-server`, but did not specify a cluster with `--seeds`.
    #[error("--no-server needs --seeds; pass the client URLs of an existing cluster")]
    NoSeeds,
    /// The host would create a cluster, although its token is meant for an existing one.
    #[error(
        "this host has a join token, but no seed of another host, so it would create a second \
         cluster; pass --seeds https://VOTER:2379, or leave out the token to create a cluster"
    )]
    TokenWithoutSeeds,
    /// The state directory does not exist and cannot be created.
    #[error(
        "cannot create {}: {source}; choose a writable directory with --prefix, or a temporary \
         one with --tmp-prefix",
        folder.display()
    )]
    NoFolder {
        /// The state directory.
        folder: PathBuf,
        /// The system's error.
        #[source]
        source: io::Error,
    },
    /// The operating system reported an error.
    #[error("{}: {source}", format!("{what} {}", path.display()).trim_end())]
    Io {
        /// The failed operation, for instance `cannot write`.
        what: &'static str,
        /// The file or directory on which the operation failed. Empty if no path was involved.
        path: PathBuf,
        /// The system's error.
        #[source]
        source: io::Error,
    },
}

impl StartError {
    /// Whether a write has failed because the disk or the user's quota is full.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, StartError::Io { source, .. } if is_disk_full(source))
    }

    /// The agent's exit code: 2 for wrong options, 1 for an error of the system, and 3 for all
    /// other reasons.
    pub fn exit_code(&self) -> u8 {
        match self {
            StartError::BadUrl { .. } | StartError::NoSeeds | StartError::TokenWithoutSeeds => 2,
            StartError::NoFolder { .. } | StartError::Io { .. } => 1,
            StartError::Tls(error) => error.exit_code(),
            _ => 3,
        }
    }
}

/// Whether this error means that the disk or the user's quota is full.
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
