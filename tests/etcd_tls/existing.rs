//! An external etcd with certificates and a password.

use std::process::Stdio;

use quorate_cluster::ClusterStatus;
use quorate_cluster::runtime::ClusterHandle;
use quorate_protocol::status::Role;

use support::authority::{Authority, mode};
use support::etcd::etcd;
use support::host::Host;
use support::in_process::{etcdctl, put, refused, started, stop_all, until};

/// An external etcd process. Dropping this value kills the process.
struct Existing {
    child: tokio::process::Child,
    site: Host,
}

async fn existing(authority: &Authority, until: i32) -> Existing {
    existing_at(Host::secured("theirs"), authority, until).await
}

async fn existing_at(site: Host, authority: &Authority, until: i32) -> Existing {
    let (cert, key) = authority.issue("server", &["127.0.0.1"], until);
    let (client, peer) = (site.client_url(), format!("http://127.0.0.1:{}", site.client + 1));
    let child = tokio::process::Command::new(etcd())
        .arg(format!("--data-dir={}", site.path("data").display()))
        .args([
            format!("--listen-client-urls={client}"),
            format!("--advertise-client-urls={client}"),
        ])
        .args([
            format!("--listen-peer-urls={peer}"),
            format!("--initial-advertise-peer-urls={peer}"),
        ])
        .arg(format!("--initial-cluster=default={peer}"))
        .arg(format!("--cert-file={}", cert.display()))
        .arg(format!("--key-file={}", key.display()))
        .args(["--heartbeat-interval=10", "--election-timeout=100", "--bcrypt-cost=4"])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .expect("etcd starts");
    let found = Existing { child, site };
    for _ in 0..100 {
        // Accept any certificate, because this call only waits for etcd to start.
        if control(&found, authority, &["get", "x", "--insecure-skip-tls-verify"]).await.0 {
            return found;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    panic!("the etcd does not serve");
}

async fn control(found: &Existing, authority: &Authority, words: &[&str]) -> (bool, String) {
    let mut all = vec![format!("--endpoints={}", found.site.client_url())];
    all.push(format!("--cacert={}", authority.file.display()));
    all.extend(words.iter().map(|word| (*word).to_owned()));
    etcdctl(&all).await
}

/// Waits until the status has a note with this text.
async fn until_noted(agent: &ClusterHandle, text: &str) {
    let has_note = |status: &ClusterStatus| {
        let note = status.cluster.as_ref().and_then(|cluster| cluster.note.as_deref());
        note.is_some_and(|note| note.contains(text))
    };
    until(agent, text, has_note).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn running_agent_names_a_wrong_certificate() {
    let authority = Authority::new("ours");
    let mut found = existing(&authority, 2050).await;
    let site = Host::secured("h1");
    let mut config = site.client_config(&[&found.site.client_url()]);
    config.flags.tls.trusted_ca_file = Some(authority.file.clone());
    let agent = started(config).await;
    until(&agent, "client", |s| s.role == Role::Client && s.cluster.is_some()).await;

    found.child.kill().await.unwrap();
    // etcd reads its certificate again at each handshake, so the files must outlive the wait.
    let other = Authority::new("other");
    let _replaced = existing_at(found.site, &other, 2050).await;
    until_noted(&agent, "was issued by a different CA than the CAs in --trusted-ca-file").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn agent_uses_external_etcd_with_ca_and_password() {
    let authority = Authority::new("ours");
    let found = existing(&authority, 2050).await;
    let url = found.site.client_url();
    for words in [
        "user add root:secret",
        "user grant-role root root",
        "role add agent",
        "role grant-permission agent --prefix=true readwrite /quorate/1/",
        "user add ann:sesame",
        "user grant-role ann agent",
        "auth enable",
    ] {
        let words: Vec<&str> = words.split(' ').collect();
        let (done, said) = control(&found, &authority, &words).await;
        assert!(done, "{words:?}: {said}");
    }

    let site = Host::secured("h1");
    let password = |text: &str| {
        let file = site.path("password");
        std::fs::write(&file, text).unwrap();
        mode(&file, 0o600);
        file
    };
    let config = |file| {
        let mut config = site.client_config(&[&url]);
        config.flags.tls.trusted_ca_file = Some(authority.file.clone());
        config.flags.tls.user = Some("ann".into());
        config.flags.tls.password_file = Some(file);
        config
    };
    let (code, said) = refused(config(password("wrong\n"))).await;
    let want = format!(
        "{url} does not accept the user ann (etcdserver: authentication failed, invalid user ID or \
         password); check --user and --password-file"
    );
    assert_eq!((code, said), (3, want));

    let first = started(config(password("sesame\n"))).await;
    until(&first, "client", |s| s.role == Role::Client && s.reason.is_none()).await;
    assert!(put(&first.store, "/quorate/1/kv/a", "1").await);
    assert!(!put(&first.store, "/elsewhere", "1").await, "the role does not cover this key");

    // A second client finds the cluster record that the first client wrote.
    let other = Host::secured("h2");
    let mut second = config(password("sesame"));
    second.host = quorate::ident::HostName::parse("h2").unwrap();
    second.state_dir = other.path("state");
    let second = started(second).await;
    until(&second, "client", |s| s.role == Role::Client && s.reason.is_none()).await;
    let uuid = |h: &quorate_cluster::runtime::ClusterHandle| h.state.identity().cluster_uuid;
    assert_eq!(uuid(&first), uuid(&second));

    // A running agent names a password that is no longer valid, until it is valid again.
    let as_root = async |words: &str| {
        let words: Vec<&str> = words.split(' ').chain(["--user=root:secret"]).collect();
        let (done, said) = control(&found, &authority, &words).await;
        assert!(done, "{words:?}: {said}");
    };
    as_root("user delete ann").await;
    until_noted(&first, "check --user and --password-file, and restart the agent").await;
    as_root("user add ann:sesame").await;
    as_root("user grant-role ann agent").await;
    until(&first, "no note", |s| s.cluster.as_ref().is_some_and(|it| it.note.is_none())).await;
    stop_all([first, second]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn seed_with_expired_certificate_is_rejected() {
    let authority = Authority::new("ours");
    let found = existing(&authority, 2025).await;
    let url = found.site.client_url();
    let mut config = Host::secured("h1").client_config(&[&url]);
    config.flags.tls.trusted_ca_file = Some(authority.file.clone());
    let want = format!(
        "the certificate of {url} expired on 2025-01-01 00:00 UTC; check this host's clock, or \
         renew the certificate on that host"
    );
    assert_eq!(refused(config).await, (3, want));
}
