//! Tests what a host can do with its certificate. The tests cover the CA key, names of other hosts,
//! the peer port, and the rights of decommissioned hosts.

use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use quorate_cluster::requests::{Answer, Request};
use quorate_cluster::runtime::state_folder::reset;
use quorate_cluster::runtime::{ClusterHandle, mint};
use quorate_protocol::status::Role;

use support::host::Host;
use support::in_process::{etcdctl, healthy, listed, post, put, refused, started, stop_all, until};

const HOUR: Duration = Duration::from_secs(3600);
/// How many times a test checks a condition before it gives up. The conditions usually become true
/// within two seconds.
const TRIES: usize = 400;

async fn founder() -> (Host, ClusterHandle) {
    let site = Host::secured("h1");
    let mut config = site.config(&[]);
    config.flags.dead_after = Some(HOUR);
    let handle = started(config).await;
    healthy(&[&handle], 1).await;
    (site, handle)
}

/// Starts a host that joins with a token. If `client` is true, the host runs no etcd.
async fn joined(first: (&Host, &ClusterHandle), name: &str, client: bool) -> (Host, ClusterHandle) {
    let site = Host::secured(name);
    let url = first.0.client_url();
    let mut config = if client { site.client_config(&[&url]) } else { site.config(&[&url]) };
    let made = mint(first.1.store.as_ref(), first.1.state.path(), "h1", (HOUR, 1)).await;
    config.flags.tls.token = Some(made.expect("a token").token);
    config.flags.dead_after = Some(HOUR);
    let handle = started(config).await;
    (site, handle)
}

/// Builds the JSON with which `host` requests a certificate that is valid for `names`.
fn request(host: &str, names: &[&str], member: bool) -> String {
    let key = format!("04{}", "5".repeat(128));
    serde_json::json!({"host": host, "names": names, "key": key, "member": member}).to_string()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn ca_key_goes_only_to_the_recorded_member() {
    let (first, one) = founder().await;
    let (_second, two) = joined((&first, &one), "h2", false).await;
    let (third, three) = joined((&first, &one), "h3", false).await;
    healthy(&[&one, &two, &three], 3).await;
    let state = third.path("state");
    until_true("h3 has the key", || state.join("tls/authority.key").exists()).await;
    stop_all([three]).await;
    // h3 has stopped, but is still listed as a member.
    let port = first.client + 2;
    let said = post(port, "/1/authority", r#"{"host":"h3"}"#, &state, true).await;
    assert!(said.contains("PRIVATE KEY"), "{said}");
    // Another machine joins as a client under the name h3. It must not get the CA key.
    let (other, client) = joined((&first, &one), "h3", true).await;
    until(&client, "client", |status| status.role == Role::Client).await;
    let said = post(port, "/1/authority", r#"{"host":"h3"}"#, &other.path("state"), true).await;
    assert!(said.contains("403") && said.contains("has not proved its membership"), "{said}");
    let asked = request("h3", &["h3"], true);
    let said = post(port, "/1/certificate", &asked, &other.path("state"), true).await;
    assert!(said.contains("has not proved its membership"), "{said}");
    stop_all([one, two, client]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn renewal_rejects_names_of_other_live_hosts() {
    let (first, one) = founder().await;
    let (second, two) = joined((&first, &one), "h2", true).await;
    until(&two, "client", |status| status.role == Role::Client).await;
    let state = second.path("state");
    let ask = async |names: &[&str]| {
        let asked = request("h2", names, false);
        post(first.client + 2, "/1/certificate", &asked, &state, true).await
    };
    let said = ask(&["h2", "h1"]).await;
    assert!(said.contains("`h1` is already used by h1"), "{said}");
    let said = ask(&["h2", "127.0.0.1", "localhost"]).await;
    assert!(said.contains("BEGIN CERTIFICATE"), "agents of one machine share addresses: {said}");
    // A host normally gets no certificate for a DNS name that another host uses. Hosts behind NAT
    // need an exception, because they share one DNS name. A join token grants this exception for
    // the names given with `--shared`.
    let ask_with = async |shared: &[&str]| {
        let shared = shared.iter().map(|name| (*name).to_owned()).collect();
        let wanted = Request::SharedToken { seconds: 60, uses: 1, shared };
        let Answer::Token(made) = one.operator.answer(wanted).await else { panic!("no token") };
        let token = made.token.expose().rsplit_once('.').expect("two dots").0.to_owned();
        let mut asked: serde_json::Value =
            serde_json::from_str(&request("h3", &["h3", "h1"], false)).expect("JSON");
        asked["token"] = token.into();
        asked["key"] = format!("04{}", "6".repeat(128)).into();
        post(first.client + 2, "/1/certificate", &asked.to_string(), &state, false).await
    };
    let said = ask_with(&["h9"]).await;
    assert!(said.contains("cluster token --shared h1"), "{said}");
    let said = ask_with(&["H1"]).await;
    assert!(said.contains("BEGIN CERTIFICATE"), "{said}");
    stop_all([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn port_of_members_takes_only_certificates_of_members() {
    let (first, one) = founder().await;
    let (second, two) = joined((&first, &one), "h2", false).await;
    let (third, three) = joined((&first, &one), "h3", true).await;
    until(&three, "client", |status| status.role == Role::Client).await;
    until(&two, "learner", |status| status.role == Role::Learner).await;
    for port in [first.client + 1, second.client + 1] {
        assert!(listed(port, &first.path("state")).await, "a member asks {port}");
        assert!(!listed(port, &third.path("state")).await, "a client asks {port}");
    }
    stop_all([one, two, three]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn decommissioned_host_gets_no_certificate_and_loses_vote() {
    let (first, one) = founder().await;
    let (second, two) = joined((&first, &one), "h2", false).await;
    let (_third, three) = joined((&first, &one), "h3", false).await;
    let (_fourth, four) = joined((&first, &one), "h4", false).await;
    healthy(&[&one, &two, &three], 3).await;
    assert!(put(&one.store, "/quorate/1/h/h2", r#"{"v":1,"decommissioned":true}"#).await);
    until(&two, "out", |status| status.role == Role::Volunteer).await;
    until(&four, "h4 replaces h2", |status| status.role == Role::Voter).await;
    healthy(&[&one, &three, &four], 3).await;
    let asked = request("h2", &["h2"], false);
    let said = post(first.client + 2, "/1/certificate", &asked, &second.path("state"), true).await;
    assert!(said.contains("403") && said.contains("h2 was removed"), "{said}");
    stop_all([one, two, three, four]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn label_decides_who_votes() {
    let (first, one) = founder().await;
    assert!(put(&one.store, "/quorate/1/h/h2", r#"{"v":1,"labels":{"quorate/vote":"no"}}"#).await);
    let (_second, two) = joined((&first, &one), "h2", false).await;
    let (_third, three) = joined((&first, &one), "h3", false).await;
    let (fourth, four) = joined((&first, &one), "h4", false).await;
    healthy(&[&one, &three, &four], 3).await;
    until(&two, "spare", |status| status.role == Role::Volunteer).await;
    // Only members need the CA key. When a host stops being a member, it deletes the key. If the
    // host later becomes a member again, it gets the key back.
    let key = fourth.path("state/tls/authority.key");
    until_true("h4 has the key", || key.exists()).await;
    let may_vote = async |host: &str, may: &str| {
        let record = format!(r#"{{"v":1,"labels":{{"quorate/vote":"{may}"}}}}"#);
        assert!(put(&one.store, &format!("/quorate/1/h/{host}"), &record).await);
    };
    may_vote("h2", "").await;
    may_vote("h4", "no").await;
    until(&two, "voter", |status| status.role == Role::Voter).await;
    until_true("h4 has no key", || !key.exists()).await;
    may_vote("h4", "").await;
    may_vote("h2", "no").await;
    until(&four, "voter again", |status| status.role == Role::Voter).await;
    until_true("h4 has the key again", || key.exists()).await;
    stop_all([one, two, three, four]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn certificates_of_an_expelled_host_are_refused_at_once() {
    let (first, one) = founder().await;
    let (second, two) = joined((&first, &one), "h2", true).await;
    until(&two, "client", |status| status.role == Role::Client).await;
    let reads = async || {
        let file = |name: &str| second.path(&format!("state/tls/{name}")).display().to_string();
        let words = [
            format!("--endpoints={}", first.client_url()),
            format!("--cacert={}", file("authority.crt")),
            format!("--cert={}", file("host.crt")),
            format!("--key={}", file("host.key")),
            "get".to_owned(),
            "/quorate/1/cluster".to_owned(),
        ];
        etcdctl(&words).await
    };
    let (done, said) = reads().await;
    assert!(done, "{said}");
    let revoked = one.operator.revoke("h2").await.expect("it is revoked");
    assert_eq!((revoked.certificates, revoked.had_key), (1, false));
    let mut tries = 0;
    while reads().await.0 {
        tries += 1;
        assert!(tries < TRIES, "h2 is let in");
    }
    let asked = request("h2", &["h2"], false);
    let said = post(first.client + 2, "/1/certificate", &asked, &second.path("state"), true).await;
    assert!(said.contains("was revoked"), "{said}");
    assert!(put(&one.store, "/quorate/1/kv/a", "1").await, "others are let in");
    stop_all([one, two]).await;
}

async fn until_true(what: &str, condition: impl Fn() -> bool) {
    for _ in 0..TRIES {
        if condition() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("{what}: not in time");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn token_gives_a_host_no_more_labels_than_the_limit() {
    let (first, one) = founder().await;
    assert!(put(&one.store, "/quorate/1/h/h2", r#"{"v":1,"labels":{"old":"x"}}"#).await);
    let labels = (0..64).map(|number| (format!("key{number}"), "x".to_owned())).collect();
    let wanted = Request::LabelledToken { seconds: 60, uses: 1, shared: Vec::new(), labels };
    let Answer::Token(made) = one.operator.answer(wanted).await else { panic!("no token") };

    let second = Host::secured("h2");
    let mut config = second.client_config(&[&first.client_url()]);
    config.flags.tls.token = Some(made.token);
    let (_, error) = refused(config).await;
    assert!(error.contains("at most 64 labels, not 65"), "{error}");
    stop_all([one]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn revocation_list_outlives_no_restart_or_rejoin() {
    let (first, one) = founder().await;
    stop_all([one]).await;
    let list = first.path("state/tls/revoked.crl");
    let earlier = list.with_extension("earlier");
    std::fs::hard_link(&list, &earlier).unwrap();

    let one = started(first.config(&[])).await;
    until_true("the list is new", || earlier.metadata().unwrap().nlink() == 1).await;
    stop_all([one]).await;

    let state = first.path("state");
    reset::run(&state, &reset::owner(&state).unwrap(), "rejoin", false).unwrap();
    assert!(!list.exists());
}
