//! Tests every cell of the book's table of permissions (see "Security"). The table
//! covers three setups: `http://`, `https://`, and `https://` after `auth enable`. The tests send
//! their requests with `etcdctl`.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_cluster::member_id::show_id;
use quorate_cluster::records::keys::{self, HostRecord};
use quorate_cluster::runtime::etcd::users::Grants;
use quorate_cluster::runtime::{ClusterHandle, mint};
use quorate_protocol::status::Role;

use support::authority::Authority;
use support::host::Host;
use support::in_process::{etcdctl, healthy, post, put, started, stop_all, until};

/// A request.
#[derive(Clone, Copy)]
enum Deed {
    Read,
    /// A host publishes an export of its own.
    Export,
    /// A host publishes an export under another host's name.
    ExportAsOther,
    /// A write to the key of a `kv` resource.
    Write,
    /// A write that affects which hosts can be voters: setting a host's labels, or decommissioning
    /// a host.
    DecideWhoVotes,
    ChangeMembers,
    /// A write to the record of an etcd member. The record says which host runs the member. That
    /// host may fetch the CA key, and can then issue certificates.
    IssueCertificates,
}

/// The sender of a request.
#[derive(Clone, Copy)]
enum Who<'a> {
    /// A client without a certificate.
    Anybody,
    /// A host that is not an etcd member. It presents its host certificate.
    Host(&'a Host),
    /// An etcd member that presents its certificate.
    Member(&'a Host),
}

impl Deed {
    fn words(self) -> Vec<String> {
        let words: &[&str] = match self {
            Deed::Read => &["get", "--prefix", "/quorate/1/"],
            Deed::Export => &["put", "/quorate/1/x/default/file/h2/f", "x"],
            Deed::ExportAsOther => &["put", "/quorate/1/x/default/file/h1/f", "x"],
            Deed::Write => &["put", "/quorate/1/kv/a", "x"],
            Deed::DecideWhoVotes => &["put", "/quorate/1/h/h9", "{}"],
            Deed::ChangeMembers => &["member", "update", "1", "--peer-urls=http://127.0.0.1:1"],
            Deed::IssueCertificates => &["put", "/quorate/1/member/0000000000000001", "{}"],
        };
        words.iter().map(|word| (*word).to_owned()).collect()
    }
}

/// Whether the etcd of `server` allows the request. The request `ChangeMembers` deliberately uses a
/// member ID that does not exist. So the error "member not found" means that etcd allowed the
/// request.
async fn may(server: &Host, who: Who<'_>, deed: Deed) -> bool {
    let mut words = vec![format!("--endpoints={}", server.client_url())];
    let files = match who {
        Who::Anybody => None,
        Who::Host(site) => Some((site, ["host.crt", "host.key"])),
        Who::Member(site) => Some((site, ["operator.crt", "operator.key"])),
    };
    if let Some((site, [cert, key])) = files {
        let file = |name: &str| site.path(&format!("state/tls/{name}")).display().to_string();
        words.push(format!("--cacert={}", file("authority.crt")));
        words.push(format!("--cert={}", file(cert)));
        words.push(format!("--key={}", file(key)));
    }
    words.extend(deed.words());
    let (done, said) = etcdctl(&words).await;
    done || said.contains("member not found")
}

async fn row(server: &Host, who: Who<'_>) -> Vec<bool> {
    let deeds = [
        Deed::Read,
        Deed::Export,
        Deed::ExportAsOther,
        Deed::Write,
        Deed::DecideWhoVotes,
        Deed::ChangeMembers,
        Deed::IssueCertificates,
    ];
    // If etcd rejects a request, etcdctl can take a while to give up. So send the requests in
    // parallel.
    futures_util::future::join_all(deeds.map(|deed| may(server, who, deed))).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn cluster_without_tls_allows_everything_to_anyone() {
    let first = Host::new("h1");
    let one = started(first.config(&[])).await;
    healthy(&[&one], 1).await;
    assert_eq!(row(&first, Who::Anybody).await, [true; 7]);
    stop_all([one]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn certificates_let_hosts_in_and_auth_limits_them() {
    let first = Host::secured("h1");
    let one = started(first.config(&[])).await;
    healthy(&[&one], 1).await;
    let (second, two) = client(&first, &one).await;
    assert_eq!(row(&first, Who::Anybody).await, [false; 7]);
    assert_eq!(row(&first, Who::Host(&second)).await, [true; 7]);
    assert!(gets_key(&one, (&first, &second), "h2").await, "any host can pass for a member");
    let files = BTreeSet::from([("default".to_owned(), "file".to_owned())]);
    let grants = Grants::from([("h1".into(), files.clone()), ("h2".into(), files)]);
    one.operator.auth_enable(&grants, BTreeSet::new()).await.expect("it is enabled");
    assert_eq!(row(&first, Who::Anybody).await, [false; 7]);
    // A host can do only three things: read the store, write its own exports, and write `kv` keys.
    assert_eq!(
        row(&first, Who::Host(&second)).await,
        [true, true, false, true, false, false, false]
    );
    assert_eq!(row(&first, Who::Member(&first)).await, [true; 7]);
    stop_all([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn enabling_auth_replaces_an_expired_operator_certificate() {
    let first = Host::secured("h1");
    let one = started(first.config(&[])).await;
    healthy(&[&one], 1).await;
    let grants = Grants::from([("h1".into(), BTreeSet::new())]);
    let enable = async || one.operator.auth_enable(&grants, BTreeSet::new()).await.unwrap();
    let [certificate, _] = enable().await;
    let authority = Authority::new("old");
    let (expired, _) = authority.issue("root", &["h1"], 2021);
    std::fs::copy(expired, certificate).unwrap();
    enable().await;
    assert_eq!(row(&first, Who::Member(&first)).await, [true; 7]);
    stop_all([one]).await;
}

/// Whether an impostor can get the CA key by pretending to run another host's etcd member.
///
/// - `first`: the host that really runs the member.
/// - `one`: the agent on that host.
/// - `host`, `name`: the impostor and its host name.
///
/// The store records which host runs each member. This function writes the impostor's name into the
/// member's record. It then requests the CA key with the impostor's certificate.
async fn gets_key(one: &ClusterHandle, (first, host): (&Host, &Host), name: &str) -> bool {
    let id = show_id(one.state.identity().member.expect("a member"));
    let claim = one.store.range(&format!("/quorate/1/host/{name}")).await.expect("an answer");
    let claim: HostRecord = keys::read(&claim.entries[0].value).expect("a claim");
    let note = serde_json::json!({"v": 1, "host": name, "key": claim.key}).to_string();
    assert!(put(&one.store, &format!("/quorate/1/member/{id}"), &note).await);
    let asked = serde_json::json!({"host": name}).to_string();
    let said = post(first.client + 2, "/1/authority", &asked, &host.path("state"), true).await;
    said.contains("PRIVATE KEY")
}

async fn client(first: &Host, one: &ClusterHandle) -> (Host, ClusterHandle) {
    let made = mint(one.store.as_ref(), one.state.path(), "h1", (Duration::from_secs(60), 1)).await;
    let site = Host::secured("h2");
    let mut config = site.client_config(&[&first.client_url()]);
    config.flags.tls.token = Some(made.expect("a token").token);
    let handle = started(config).await;
    until(&handle, "client", |status| status.role == Role::Client).await;
    (site, handle)
}
