//! Tests the recovery of clusters that use certificates, and of clusters whose addresses have all
//! changed. Also tests the replacement of the CA.

use std::path::{Path, PathBuf};

use serde_json::Value;
use support::Said;
use support::authority::Authority;

use crate::cluster_commands::hosts::{Host, hosts, of, up};

fn lost(host: &Host) {
    host.until("no quorum", |report| report["cluster"]["quorum"] == false);
}

/// Waits until the host is the only voter and the cluster has been recovered `epoch` times.
fn alone(host: &Host, epoch: u64) -> Value {
    host.until("one voter", |report| {
        let cluster = &report["cluster"];
        up(report) == 1 && cluster["quorum"] == true && cluster["epoch"] == epoch
    })
}

fn all_three(host: &Host) -> Value {
    host.until("three voters", |report| up(report) == 3 && report["cluster"]["quorum"] == true)
}

fn recover(host: &Host, more: &[&str]) -> Said {
    host.cluster(&[&["recover"], more].concat())
}

fn good(said: &Said) {
    assert_eq!(said.code, 0, "{}", said.all());
}

/// The cluster uses the CA of its first host, and etcd authentication is enabled.
#[test]
#[ignore = "needs etcd"]
fn cluster_with_own_authority_recovers() {
    let mut hosts = ["h1", "h2", "h3"].map(Host::new);
    let seed = hosts[0].secured_url();
    hosts[0].join_secured(None, &[]);
    hosts[0].until("a founder", |report| up(report) == 1);
    let token = hosts[0].cluster(&["token", "--uses", "2", "--json"]);
    good(&token);
    let token = token.json()["token"].as_str().unwrap().to_owned();
    for host in &mut hosts[1..] {
        host.join_secured(Some(&seed), &["--token", &token]);
    }
    let uuid = all_three(&hosts[0])["cluster"]["uuid"].clone();
    good(&hosts[0].cluster(&["auth", "enable"]));
    hosts[1].kill();
    hosts[2].kill();
    lost(&hosts[0]);
    good(&recover(&hosts[0], &["--lost-quorum"]));
    assert_eq!(alone(&hosts[0], 1)["cluster"]["uuid"], uuid);
    // A host with a certificate needs no new token.
    for host in &mut hosts[1..] {
        host.join_secured(Some(&seed), &[]);
    }
    all_three(&hosts[0]);
    hosts[0].kill();
    let said = recover(&hosts[0], &["--lost-quorum"]);
    assert_eq!(said.code, 3, "{}", said.all());
    let asked = said.err.contains("3 of 3 voters (") && said.err.contains("recovery is not needed");
    assert!(asked, "asked with its certificate: {}", said.err);
    hosts[1].kill();
    hosts[2].kill();
    good(&recover(&hosts[0], &["--lost-quorum"]));
    hosts[0].join_secured(None, &[]);
    assert_eq!(alone(&hosts[0], 2)["cluster"]["uuid"], uuid);
    let asks = hosts[0].cluster(&["auth", "status"]);
    assert!(asks.out.starts_with("etcd authentication enabled"), "{}", asks.all());
}

/// The cluster uses certificate files from an external CA. The paths of these files appear only on
/// the agent's command line. So `cluster recover` cannot find the files while the agent is stopped.
/// The recovery must work anyway.
// tier: long
#[test]
#[ignore = "needs etcd"]
fn cluster_with_certificate_files_recovers() {
    let authority = Authority::new("a test");
    let text = |path: &Path| path.display().to_string();
    let issued = |name: &str| authority.issue(name, &[name, "127.0.0.1"], 2099);
    let files: [(PathBuf, PathBuf); 3] = ["h1", "h2", "h3"].map(issued);
    let mut hosts = ["h1", "h2", "h3"].map(Host::new);
    let seed = hosts[0].secured_url();
    let start = |host: &mut Host, n: usize| {
        let (cert, key) = (text(&files[n].0), text(&files[n].1));
        let ca = text(&authority.file);
        let words = ["--cert-file", &cert, "--key-file", &key, "--trusted-ca-file", &ca];
        host.join_secured((n > 0).then_some(seed.as_str()), &words);
    };
    for (n, host) in hosts.iter_mut().enumerate() {
        start(host, n);
    }
    let uuid = all_three(&hosts[0])["cluster"]["uuid"].clone();
    hosts[1].kill();
    hosts[2].kill();
    lost(&hosts[0]);
    good(&recover(&hosts[0], &["--lost-quorum"]));
    assert_eq!(alone(&hosts[0], 1)["cluster"]["uuid"], uuid);
    for (n, host) in hosts.iter_mut().enumerate().skip(1) {
        start(host, n);
    }
    all_three(&hosts[0]);
    hosts.iter_mut().for_each(Host::kill);
    let said = recover(&hosts[0], &["--lost-quorum"]);
    assert_eq!(said.code, 1, "{}", said.all());
    assert!(said.err.contains("If you know that they are, pass `--from h1`"), "{}", said.err);
    good(&recover(&hosts[0], &["--lost-quorum", "--from", "h1"]));
    start(&mut hosts[0], 0);
    assert_eq!(alone(&hosts[0], 2)["cluster"]["uuid"], uuid);
}

/// After all addresses have changed, no member can reach any other.
/// `cluster recover --addresses-changed` must repair the cluster.
// tier: long
#[test]
#[ignore = "needs etcd"]
fn cluster_recovers_after_all_addresses_changed() {
    let mut hosts = hosts(3, 3);
    let uuid = all_three(&hosts[0])["cluster"]["uuid"].clone();
    for running in [true, false] {
        for host in &mut hosts {
            host.kill();
            host.moves();
        }
        let peer = hosts[0].peer_url();
        if running {
            hosts[0].join(3, None);
            lost(&hosts[0]);
            good(&recover(&hosts[0], &["--addresses-changed"]));
        } else {
            good(&recover(&hosts[0], &["--addresses-changed", "--server-urls", &peer]));
            hosts[0].join(3, None);
        }
        let seed = hosts[0].client_url();
        for host in &mut hosts[1..] {
            host.join(3, Some(&seed));
        }
        let report = all_three(&hosts[0]);
        assert_eq!(report["cluster"]["uuid"], uuid);
        let listed = report.to_string();
        for host in &hosts {
            assert!(
                listed.contains(&host.client_url()),
                "{} kept its old address: {report}",
                host.name
            );
        }
    }
}

#[test]
#[ignore = "needs etcd"]
fn recovery_from_a_learner_uses_the_new_peer_url() {
    let mut hosts = ["h1", "h2"].map(Host::new);
    let seed = hosts[0].client_url();
    hosts[0].join(3, None);
    hosts[1].join(3, Some(&seed));
    hosts[1].until("a learner", |report| report["role"] == "learner");
    hosts.iter_mut().for_each(Host::kill);
    let host = &mut hosts[1];
    host.moves();
    let peer = host.peer_url();
    good(&recover(host, &["--addresses-changed", "--server-urls", &peer]));
    let identity = std::fs::read_to_string(host.state().join("identity.json")).unwrap();
    assert_eq!(serde_json::from_str::<Value>(&identity).unwrap()["peer"][0], peer);
    host.join(3, None);
    assert_eq!(of(&alone(host, 1), "h2")["member"]["peer"][0], peer);
}

/// The command `cluster snapshot restore` says how the other hosts can join again. Normally it
/// suggests `cluster rejoin`, which keeps a host's certificate. But a snapshot can also be restored
/// into a new cluster with a different CA. That cluster would reject the old certificates, so the
/// command must suggest `state reset` instead.
#[test]
#[ignore = "needs etcd"]
fn restore_suggests_a_reset_if_the_cluster_has_another_ca() {
    let started = |name: &str| {
        let mut host = Host::new(name);
        host.join_secured(None, &[]);
        host.until("one voter", |report| up(report) == 1);
        host
    };
    let mut old = started("h1");
    let saved = old.cluster(&["snapshot", "save", "--json"]).json();
    let restore = |host: &Host| {
        let said = host.cluster(&["snapshot", "restore", saved["file"].as_str().unwrap()]);
        good(&said);
        said.out
    };
    let said = restore(&old);
    assert!(said.contains("`quorate cluster rejoin`") && !said.contains("reset"), "{said}");
    old.kill();
    let said = restore(&started("h1"));
    assert!(said.contains("`quorate state reset`") && !said.contains("rejoin"), "{said}");
}

#[test]
#[ignore = "needs etcd"]
fn recovery_checks_new_peer_urls_before_any_change() {
    let mut hosts = hosts(3, 3);
    hosts.iter_mut().for_each(Host::kill);
    let host = &hosts[0];
    for url in ["ftp://h1", "http://0.0.0.0:2380", "http://h1:port"] {
        let said = recover(host, &["--addresses-changed", "--server-urls", url]);
        assert_eq!(said.code, 3, "{}", said.all());
        assert!(said.err.contains(url), "{}", said.all());
        assert!(!host.state().join("archive").exists(), "{}", said.all());
    }
}

#[test]
#[ignore = "needs etcd"]
fn recovery_accepts_a_peer_url_without_a_scheme() {
    let mut hosts = hosts(3, 3);
    for host in &mut hosts {
        host.kill();
        host.moves();
    }
    let (host, peer) = (&hosts[0], hosts[0].peer_url());
    good(&recover(host, &["--addresses-changed", "--server-urls", &peer.replace("http://", "")]));
    let identity = std::fs::read_to_string(host.state().join("identity.json")).unwrap();
    assert_eq!(serde_json::from_str::<Value>(&identity).unwrap()["peer"][0], peer);
}

#[test]
#[ignore = "needs etcd"]
fn https_on_a_cluster_without_tls_is_explained() {
    let mut hosts = hosts(1, 1);
    let host = &mut hosts[0];
    host.kill();
    let (url, state) = (host.secured_url(), host.state().display().to_string());
    let peer = host.peer_url().replace("http:", "https:");
    let urls = ["--client-urls", &url, "--server-urls", &peer, "empty"];
    let said =
        support::quorate(&[&["run", "--hostname", "h1", "--prefix", &state], &urls[..]].concat());
    assert_eq!(said.code, 3, "{}", said.all());
    assert!(said.err.contains("belongs to a cluster without TLS"), "{}", said.all());
}

#[test]
#[ignore = "needs etcd"]
fn authority_is_replaced_while_the_cluster_runs() {
    let mut hosts = ["h1", "h2", "h3", "h4"].map(Host::new);
    let seed = hosts[0].secured_url();
    hosts[0].join_secured(None, &[]);
    hosts[0].until("a founder", |report| up(report) == 1);
    let token = hosts[0].cluster(&["token", "--uses", "4", "--json"]);
    good(&token);
    let token = token.json()["token"].as_str().unwrap().to_owned();
    for host in &mut hosts[1..3] {
        host.join_secured(Some(&seed), &["--token", &token]);
    }
    all_three(&hosts[0]);
    // The test needs a host that once had the CA's key but is no longer a voter. To get such a
    // host, let h4 replace h3 as a voter.
    hosts[3].join_secured(Some(&seed), &["--token", &token]);
    good(&hosts[0].ask(&["host", "label", "h3", "quorate/vote=no"]));
    hosts[0].until("h4 votes and h3 does not", |report| {
        let role = |host: &str| of(report, host)["role"].clone();
        up(report) == 3 && role("h4") == "voter" && role("h3") != "voter"
    });
    let mut off = Host::new("h5");
    off.join_secured(Some(&seed), &["--token", &token]);
    let known = |wanted: usize| {
        move |report: &Value| {
            report["cluster"]["hosts"].as_array().is_some_and(|all| all.len() == wanted)
        }
    };
    hosts[0].until("five hosts", known(5));
    off.kill();
    hosts[0].until("four hosts", known(4));
    let file = |host: &Host, name: &str| {
        std::fs::read_to_string(host.state().join("tls").join(name)).expect("a file")
    };
    let before = file(&hosts[0], "authority.crt");
    let changed = hosts[1].cluster(&["authority", "change", "--pause", "0"]);
    good(&changed);
    assert!(changed.out.contains("done: the CA was replaced"), "{}", changed.all());
    all_three(&hosts[0]);
    let now = file(&hosts[0], "authority.crt");
    assert!(now != before && now.matches("BEGIN CERTIFICATE").count() == 1, "{now}");
    for host in &hosts {
        assert_eq!(file(host, "authority.crt"), now, "{}", host.name);
        let has_key = host.state().join("tls/authority.key").exists();
        assert_eq!(has_key, host.name != "h3", "{}", host.name);
        assert!(!host.state().join("tls/next.key").exists(), "{}", host.name);
    }
    // h5 was down while the CA was replaced. Its certificate is still from the old CA, so h5 needs
    // a new join token.
    let token = hosts[2].cluster(&["token", "--json"]);
    let token = token.json()["token"].as_str().unwrap().to_owned();
    off.join_secured(Some(&seed), &["--token", &token]);
    hosts[0].until("five hosts", known(5));
}
