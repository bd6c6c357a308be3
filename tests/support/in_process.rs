//! Runs the cluster code of a [`Host`] inside the test process. Its etcd is still a child process.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_base::ident::HostName;
use quorate_base::store::{Op, Store, Txn};
use quorate_cluster::runtime::{ClusterHandle, ClusterSettings, Config, StopMode, start};
use quorate_cluster::{ClusterStatus, Role, StartError};
use tokio::task::spawn_blocking;
use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig};

use crate::authority::Authority;
use crate::etcd::etcd;
use crate::host::Host;
use crate::{DEADLINE, WITH_FAULTS};

impl Host {
    /// The settings of a member of a three-voter cluster.
    pub fn config(&self, seeds: &[&str]) -> Config {
        Config {
            graph: quorate_cluster::runtime::GraphSource::Deploys,
            host: HostName::parse(&self.name).expect("a host name"),
            named: true,
            state_dir: self.path("state"),
            flags: ClusterSettings {
                seeds: seeds.iter().map(|s| (*s).to_owned()).collect(),
                client_urls: vec![self.client_url()],
                server_urls: vec![self.peer_url()],
                ideal_size: Some(3),
                dead_after: Some(Duration::from_secs(3)),
                ..ClusterSettings::default()
            },
            etcd_path: Some(etcd()),
            child_program: Some(WITH_FAULTS.to_string().into()),
        }
    }

    /// The settings of an agent that is only a client and runs no etcd.
    pub fn client_config(&self, seeds: &[&str]) -> Config {
        let mut config = self.config(seeds);
        config.flags.no_server = true;
        config.flags.client_urls.clear();
        config.flags.server_urls.clear();
        config
    }
}

/// Starts the cluster code of an agent.
pub async fn started(config: Config) -> ClusterHandle {
    let name = config.host.clone();
    match start(config).await {
        Ok(handle) => handle,
        Err(error) => panic!("{name}: {error}"),
    }
}

/// Starts an agent and expects the start to fail. Returns the exit code and the error message.
/// Panics if the state directory already exists, or if the failed start creates it.
pub async fn refused(config: Config) -> (u8, String) {
    let folder = config.state_dir.clone();
    assert!(!folder.exists(), "{} is there before the start", folder.display());
    let error: StartError = match start(config).await {
        Ok(_) => panic!("the start was not refused"),
        Err(error) => error,
    };
    assert!(!folder.exists(), "{error}: {} was made", folder.display());
    (error.exit_code(), error.to_string())
}

/// Waits until the status fulfils the condition. After a timeout, panics with the last status.
pub async fn until(handle: &ClusterHandle, what: &str, wanted: impl Fn(&ClusterStatus) -> bool) {
    let mut status = handle.status.clone();
    // An agent that runs no etcd updates its cluster status only when asked. So keep asking, as
    // `quorate status` would.
    let asking = async {
        loop {
            handle.operator.look().await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let reached = async {
        tokio::select! {
            reached = status.wait_for(|s| wanted(s)) => reached.is_ok(),
            () = asking => false,
        }
    };
    let reached = tokio::time::timeout(DEADLINE, reached).await;
    assert!(reached == Ok(true), "{what}: {:#?}", handle.status.borrow());
}

fn voters(status: &ClusterStatus) -> usize {
    let members = status.cluster.iter().flat_map(|c| &c.members);
    members.filter(|m| m.role == Role::Voter && m.up).count()
}

/// Waits until each agent sees this number of voters and a leader.
pub async fn healthy(handles: &[&ClusterHandle], size: usize) {
    for handle in handles {
        until(handle, "voters", |s| {
            voters(s) == size && s.cluster.as_ref().is_some_and(|c| c.quorum && c.leader.is_some())
        })
        .await;
    }
}

/// Writes a key. Returns whether the store accepted it.
pub async fn put(store: &Arc<dyn Store>, key: &str, value: &str) -> bool {
    let put = Op::Put { key: key.into(), value: value.into(), lease: None };
    store.txn(Txn { when: Vec::new(), then: vec![put] }).await.is_ok_and(|c| c.applied)
}

/// Stops an agent, and waits until its state directory is free. The end of a real agent's process
/// frees it, but here a cancelled task can hold it for another moment.
pub async fn stop(handle: ClusterHandle, mode: StopMode) {
    let lock = File::open(handle.state.path().join("lock"));
    handle.stop(tokio::sync::watch::channel(mode).1).await;

    // The directory is gone if the test has dropped its `Host`.
    let Ok(lock) = lock else { return };
    let freed = spawn_blocking(move || lock.lock().and_then(|()| lock.unlock()));
    let freed = tokio::time::timeout(DEADLINE, freed).await;
    assert!(matches!(freed, Ok(Ok(Ok(())))), "the state directory stays locked: {freed:?}");
}

/// Stops agents at once. They stay members.
pub async fn stop_all(handles: impl IntoIterator<Item = ClusterHandle>) {
    let stops = handles.into_iter().map(|h| stop(h, StopMode::Stay));
    futures_util::future::join_all(stops).await;
}

/// Runs etcdctl. Returns whether it succeeded, and its output.
pub async fn etcdctl(words: &[String]) -> (bool, String) {
    let program = etcd().with_file_name("etcdctl");
    let mut command = tokio::process::Command::new(program);
    command.env("ETCDCTL_API", "3").args(["--dial-timeout=2s", "--command-timeout=3s"]);
    let output = command.args(words).output().await.expect("etcdctl is beside etcd");
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&text).into_owned())
}

impl Authority {
    /// Gives an agent a certificate signed by this certificate authority.
    pub fn give(&self, config: &mut Config, names: &[&str], until: i32) {
        let (cert, key) = self.issue(config.host.as_str(), names, until);
        let tls = &mut config.flags.tls;
        tls.cert_file = Some(cert);
        tls.key_file = Some(key);
        tls.trusted_ca_file = Some(self.file.clone());
    }
}

/// Requests the member list from a peer port, and returns whether the request succeeded. Uses the
/// certificate from the state directory `state`.
pub async fn listed(port: u16, state: &Path) -> bool {
    let client = tls_client(state, true);
    let ask = move || {
        client.get(format!("https://127.0.0.1:{port}/members")).call()?.body_mut().read_to_string()
    };
    // etcd closes the connection if it rejects the certificate.
    let answer = spawn_blocking(ask).await.expect("no panic");
    answer.is_ok_and(|members| members.contains("peerURLs"))
}

/// Sends a POST request to the port on which an agent issues certificates. Returns the status and
/// the body of the response. If `own` is true, the client presents the host's certificate.
pub async fn post(port: u16, path: &str, body: &str, state: &Path, own: bool) -> String {
    let request = tls_client(state, own).post(format!("https://127.0.0.1:{port}{path}"));
    let body = body.to_owned();
    let ask = move || {
        let mut response = request.send(body).expect("a response");
        let text = response.body_mut().read_to_string().expect("a body");
        format!("{}\n{text}", response.status())
    };
    spawn_blocking(ask).await.expect("no panic")
}

/// A client that trusts the CA in a state directory. With `own`, it presents the host's
/// certificate.
fn tls_client(state: &Path, own: bool) -> ureq::Agent {
    let read = |name: &str| std::fs::read(state.join("tls").join(name)).expect("a file");
    let certificate = |name: &str| Certificate::from_pem(&read(name)).expect("a certificate");
    #[expect(deprecated, reason = "the other provider, AWS-LC, is much larger and slower to build")]
    let provider = Arc::new(tokio_rustls::rustls::crypto::ring::default_provider());

    let mut tls = TlsConfig::builder()
        .root_certs(RootCerts::new_with_certs(&[certificate("authority.crt")]))
        .unversioned_rustls_crypto_provider(provider);
    if own {
        let key = PrivateKey::from_pem(&read("host.key")).expect("a key");
        tls = tls.client_cert(Some(ClientCert::new_with_certs(&[certificate("host.crt")], key)));
    }
    crate::http::client_with(tls.build())
}
