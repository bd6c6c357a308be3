//! Runs a temporary etcd on the data of a state directory during a recovery. Other hosts cannot
//! reach this etcd, and it exits when the calling process exits.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use zeroize::Zeroizing;

use super::process::{self, Running};
use super::rpc::{Member, MemberStatus, Rpc};
use crate::etcd::flags::{self, Child, Mode};
use crate::etcd_store::{Access, Endpoints};
use crate::records::timers::Timers;
use crate::runtime::state_folder::StateFolder;
use crate::runtime::tls;
use crate::state_folder::StateIdentity;

/// How long to wait for etcd to answer or to elect a leader.
const READY: Duration = Duration::from_secs(30);
/// etcd reads its whole database at the start, so it gets another second for so many bytes.
const BYTES_PER_SECOND: u64 = 4 << 20;
/// How often to poll etcd's status, since etcd does not report when it is ready.
const POLL: Duration = Duration::from_millis(30);
/// How many polls in a row must return an unchanged member list. The list can change while etcd
/// replays its write-ahead log. A stable list is taken as a sign that etcd has read the whole log.
const SAME: u32 = 5;
/// How long to let etcd replay its log at startup, if etcd does not report its progress.
///
/// Two seconds are ample. etcd replays only the entries that are missing from its database. Few
/// entries are missing, because a running etcd saves its database ten times a second.
const REPLAYED: Duration = Duration::from_secs(2);
/// How long etcd may take to exit after SIGTERM.
const TERM: Duration = Duration::from_secs(5);

/// The names of etcd's Unix sockets for clients and for peers. The agent's regular etcd uses the
/// same name for its client socket.
const CLIENT: &str = "client:0";
const PEER: &str = "peer:0";

/// A running temporary etcd that other hosts cannot reach.
pub(crate) struct Private {
    running: Running,
    ready_limit: Duration,
    /// The thread that started etcd. Dropping this value ends the thread. The kernel then sends
    /// etcd its parent-death signal, SIGTERM.
    _spawner: process::Spawner,
    /// An open descriptor of the directory that contains the sockets. The path of a socket is
    /// limited to about a hundred bytes, and the directory's path may be too long. So clients use
    /// the short path `/proc/self/fd/N/NAME`, where `N` is this descriptor.
    _sockets: File,
    /// Temporary certificates for this etcd. The recovery needs them to connect as `root` if
    /// authentication is enabled in the existing data.
    secured: Option<tls::throwaway::Throwaway>,
    /// The client URL. etcd starts to answer at this URL only after a leader has been elected.
    pub(crate) url: String,
    /// The URL where etcd answers as soon as it starts, even without a leader.
    pub(crate) early: String,
    pub(crate) rpc: Rpc,
}

impl Private {
    /// Starts etcd. The parameter `further` holds extra arguments, which follow the usual ones.
    pub(crate) async fn start(
        folder: &StateFolder,
        etcd: &process::Program,
        further: &[&str],
    ) -> Result<Private, String> {
        Private::start_on(folder, etcd, (&folder.identity(), &folder.etcd_dir()), further).await
    }

    /// Like [`Private::start`], but with another identity and data directory than those of
    /// `folder`.
    pub(crate) async fn start_on(
        folder: &StateFolder,
        etcd: &process::Program,
        (identity, data_dir): (&StateIdentity, &Path),
        further: &[&str],
    ) -> Result<Private, String> {
        let sockets = folder.socket_dir();
        let prepared = std::fs::create_dir_all(&sockets).and_then(|()| File::open(&sockets));
        let opened = prepared.map_err(|e| format!("{}: {e}", sockets.display()))?;
        let url = |name| format!("unix:///proc/self/fd/{}/{name}", opened.as_raw_fd());
        let (url, early) = (url(CLIENT), url(PEER));
        let database = data_dir.join("member/snap/db");
        let bytes = database.metadata().map_or(0, |found| found.len());
        // If authentication is enabled, a client needs a certificate to connect as `root`. In a
        // cluster with its own CA, the log or a restore may still enable it.
        let needs_root = tls::given(folder.path()).authority.exists()
            || super::snapshots::database(&database).is_some_and(|found| found.has_auth);
        let secured = needs_root.then(|| tls::throwaway::make(&sockets)).transpose()?;
        let files = secured.as_ref().map(|one| (one.files.clone(), one.files.clone()));
        let listen: Vec<String> = secured.iter().map(|one| one.url.clone()).collect();
        // Remove the sockets that a killed etcd may have left behind. etcd cannot listen while they
        // exist.
        for name in [CLIENT, PEER] {
            drop(std::fs::remove_file(sockets.join(name)));
        }
        let mut arguments = flags::arguments(&Child {
            identity,
            version: Some(etcd.version),
            mode: Mode::Existing,
            strict: false,
            // A recovery must be able to write, however large or full the store is.
            quota: bytes.saturating_add(crate::runtime::QUOTA),
            timers: Timers::default(),
            data_dir: &data_dir.to_string_lossy(),
            listen_client: &listen,
            listen_peer: &[format!("unix://{PEER}")],
            client: &identity.client,
            peer: &identity.peer,
            // Only this process talks to this etcd. So etcd needs no revocation list, and need not
            // check that its peers are members.
            tls: files.as_ref(),
            revoked: None,
            members_only: false,
        });
        arguments.extend(further.iter().map(|one| (*one).to_owned()));
        let spawner = process::Spawner::start().map_err(|e| e.to_string())?;
        let start = process::Start {
            via: Path::new(process::THIS_PROGRAM),
            program: &etcd.path,
            variable: flags::catch_up_variable(Some(etcd.version)),
            arguments,
            directory: &sockets,
            log: folder.path().join("etcd.log"),
            is_member: false,
        };
        let running = process::spawn(&spawner, start).await.map_err(|e| e.to_string())?;
        let access = secured.as_ref().map(|one| Arc::clone(&one.access));
        Ok(Private {
            running,
            ready_limit: READY + Duration::from_secs(bytes / BYTES_PER_SECOND),
            _spawner: spawner,
            _sockets: opened,
            url: listen.into_iter().next().unwrap_or(url),
            early,
            rpc: Rpc::new(access.unwrap_or_else(|| access_of(folder))),
            secured,
        })
    }

    /// Whether this process connects as etcd's `root` user.
    pub(crate) fn is_secured(&self) -> bool {
        self.secured.is_some()
    }

    /// Waits until this etcd is the leader.
    pub(crate) async fn leads(&self) -> Result<MemberStatus, String> {
        let asked = || self.rpc.probe(&self.url);
        self.until(asked, |probe| probe.leader == probe.member).await
    }

    /// Waits until the member list contains the given ID. The list can still change while etcd
    /// replays its log. So the function also waits until the list is stable.
    pub(crate) async fn lists(&self, member: u64) -> Result<Vec<Member>, String> {
        let (mut last, mut same) = (Vec::new(), 0);
        let read = |members: &Vec<Member>| {
            same = if *members == last { same + 1 } else { 0 };
            last.clone_from(members);
            same >= SAME && members.iter().any(|one| one.id == member)
        };
        let asked = || async { Some(self.rpc.members_early(&self.early).await?.1) };
        self.until(asked, read).await
    }

    /// Waits until etcd has applied its log up to `index`.
    pub(crate) async fn replays(&self, member: u64, index: u64) -> Result<(), String> {
        self.lists(member).await?;
        if self.rpc.probe(&self.early).await.is_none() {
            // From 3.6 on, etcd does not report its applied index before it has a leader.
            tokio::time::sleep(REPLAYED).await;
            return Ok(());
        }
        let asked = || self.rpc.probe(&self.early);
        self.until(asked, |probe| probe.applied >= index).await.map(drop)
    }

    async fn until<T, F: Future<Output = Option<T>>>(
        &self,
        asked: impl Fn() -> F,
        mut wanted: impl FnMut(&T) -> bool,
    ) -> Result<T, String> {
        let deadline = Instant::now() + self.ready_limit;
        let waited = async {
            while Instant::now() < deadline {
                if let Some(answer) = asked().await
                    && wanted(&answer)
                {
                    return Ok(answer);
                }
                tokio::time::sleep(POLL).await;
            }
            Err(format!("etcd was not ready within {} s", self.ready_limit.as_secs()))
        };
        tokio::select! {
            answer = waited => answer,
            exit = self.running.wait_for_exit() => Err(exit.describe()),
        }
    }

    /// Returns the endpoints for a store client that uses this etcd.
    pub(crate) fn endpoints(&self, cluster: u64) -> Arc<Endpoints> {
        let access = match &self.secured {
            Some(secured) => Arc::clone(&secured.access),
            None => Access::new(None),
        };
        Endpoints::with_access(vec![self.url.clone()], Some(cluster), true, access)
    }

    /// Stops this etcd.
    pub(crate) async fn end(self) {
        self.running.signal(Signal::SIGTERM);
        if tokio::time::timeout(TERM, self.running.wait_for_exit()).await.is_err() {
            self.running.signal(Signal::SIGKILL);
            self.running.wait_for_exit().await;
        }
    }
}

/// Returns the TLS settings for connections to the other members. The connections use the
/// certificate that the cluster's CA issued to this host.
pub(crate) fn access_of(folder: &StateFolder) -> Arc<Access> {
    let access = Access::new(None);
    let read = |path: &Path| std::fs::read_to_string(path).ok();
    let files = tls::given(folder.path());
    if let (Some(authority), Some(cert), Some(key)) =
        (read(&files.authority), read(&files.cert), read(&files.key).map(Zeroizing::new))
    {
        access.set_host_credentials(&authority, Some((cert.as_str(), key.as_str())));
        let cert = tls::acting(folder.path()).unwrap_or(cert);
        access.set_tls(&authority, Some((cert.as_str(), key.as_str())));
    }
    access
}

/// Copies a directory recursively. On file systems with reflinks, the copy shares its data blocks
/// with the original.
pub(crate) fn copy(from: &Path, to: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &target)?;
        } else {
            std::fs::copy(entry.path(), &target)?;
            std::fs::File::open(&target)?.sync_all()?;
        }
    }
    std::fs::File::open(to)?.sync_all()
}
