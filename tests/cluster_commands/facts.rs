//! Tests the facts of real agents: how they follow the machine, and how long the store keeps them.

use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;
use quorate_base::store::Store;
use quorate_cluster::etcd_store::{Access, ChannelOptions, Endpoints, EtcdStore};
use serde_json::{Value, json};
use support::{PROGRAM, Said, wait_with};

use crate::cluster_commands::hosts::{Host, hosts, up};

/// Waits until the row of the host `name` in `host list --json` is as wanted, and returns it.
pub(crate) fn row(at: &Host, name: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    let list = || at.ask(&["host", "list", "--json"]);
    wait_with(
        || format!("the facts of {name}: {}\n{}", list().all(), at.log()),
        || {
            let listed: Value = serde_json::from_str(&list().out).ok()?;
            listed["hosts"]
                .as_array()?
                .iter()
                .find(|one| one["host"] == name && wanted(one))
                .cloned()
        },
    )
}

fn good(said: Said) {
    assert_eq!(said.code, 0, "{}", said.all());
}

#[test]
#[ignore = "needs etcd"]
fn facts_outlive_the_agent_until_a_decommission() {
    let mut hosts = hosts(2, 1);
    let endpoints =
        Endpoints::with_access(vec![hosts[0].client_url()], None, false, Access::new(None));
    let (runtime, store) =
        (tokio::runtime::Runtime::new().expect("threads"), EtcdStore::new(endpoints));
    let stored = || runtime.block_on(store.range("/quorate/1/f/h2")).expect("a store").entries;
    let has_facts = |row: &Value| row["language"] == 3;
    let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").expect("Linux");
    assert_eq!(row(&hosts[0], "h2", has_facts)["facts"]["kernel"], kernel.trim());

    good(hosts[0].ask(&["host", "decommission", "h2"]));
    let gone = row(&hosts[0], "h2", |row| row["decommissioned"] == true);
    assert_eq!((gone.get("facts"), gone.get("language")), (None, None));
    assert_eq!(stored(), []);
    good(hosts[0].ask(&["host", "decommission", "h2", "--undo"]));
    row(&hosts[0], "h2", has_facts);

    assert_eq!(hosts[1].end_with(Signal::SIGTERM), Some(0));
    assert_eq!(stored().iter().map(|one| one.lease).collect::<Vec<_>>(), [None]);
    good(hosts[0].ask(&["host", "decommission", "h2"]));
    assert_eq!(stored(), []);
}

#[test]
#[ignore = "needs etcd"]
fn upgraded_voter_grants_the_right_to_store_facts() {
    let [mut voter, mut client] = ["h1", "h2"].map(Host::new);
    let url = voter.secured_url();
    voter.join_secured(None, &[]);
    voter.until("a founder", |report| up(report) == 1);
    let token = voter.cluster(&["token"]).out;
    client.start(&["--no-server", "--seeds", &url, "--token", token.trim()]);
    row(&voter, "h2", |row| row["language"] == 3);
    let files = voter.cluster(&["auth", "enable", "--json"]).json()["certificate"].take();
    let read = |path: &Value| std::fs::read_to_string(path.as_str().expect("a path")).expect("PEM");
    let access = Access::new(None);
    let authority = read(&json!(voter.state().join("tls/authority.crt")));
    access.set_tls(&authority, Some((&read(&files[0]), &read(&files[1]))));

    // Return to the state that an older voter leaves: no right, and no facts.
    let runtime = tokio::runtime::Runtime::new().expect("threads");
    let connected = access.connect(&url, ChannelOptions::default(), Duration::from_secs(10));
    let mut root = runtime.block_on(connected).expect("a connection");
    let key = "/quorate/1/f/h2";
    wait_with(
        || client.log(),
        || {
            // The voter may still be granting rights, so repeat until the write is denied.
            runtime.block_on(root.role_revoke_permission("quorate-host-h2", key, None)).ok();
            runtime.block_on(root.delete(key, None)).ok();
            client.log().contains("cannot store the facts").then_some(())
        },
    );

    assert_eq!(voter.end_with(Signal::SIGTERM), Some(0));
    voter.join_secured(None, &[]);
    row(&voter, "h2", |row| row["language"] == 3);
}

/// Prepares the agent's own network and its own `os-release`.
const SETUP: &str = "
mount --bind DIR/os-release /etc/os-release
ip link add eth0 type veth peer name peer0
ip link set peer0 up
ip link set eth0 up
ip address add 10.0.0.7/24 dev eth0
ip route add default via 10.0.0.1
";

/// A command that runs `script` in new namespaces.
fn isolated(script: &str) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--net", "--mount", "sh", "-ec", script]);
    command
}

#[test]
#[ignore = "needs etcd, needs user namespaces"]
fn facts_follow_only_real_changes_of_the_machine() {
    let mut host = Host::new("h1");
    let os_release = host.write("os-release", "ID=one\n");
    let setup = host.fill(SETUP);
    if !isolated(&setup).output().is_ok_and(|output| output.status.success()) {
        return support::skip("a test of facts needs `ip`, veth and user namespaces");
    }
    let mut command = isolated(&format!("{setup}exec \"$0\" \"$@\""));
    command.arg(PROGRAM);
    host.start_as(command, &[]);
    let until = |fact: &str, wanted: Value| {
        row(&host, "h1", |row| row["facts"][fact] == wanted)["facts"].take()
    };
    let change = |script: &str| {
        let mut command = Command::new("nsenter");
        command.args(["--target", &host.pid().to_string(), "--user", "--net"]);
        good(Said::run(command.args(["--preserve-credentials", "sh", "-ec", script])));
    };
    assert_eq!(until("os", json!("one"))["ip"], "10.0.0.7");

    change(
        "ip address add 10.0.0.100/24 dev eth0; ip address add 10.0.0.101/32 dev eth0
         ip address add 192.0.2.100/24 dev eth0
         ip link add docker0 type veth peer name peer1; ip address add 172.17.0.1/16 dev docker0",
    );
    let facts = until("addresses", json!({"eth0": "10.0.0.7", "docker0": "172.17.0.1"}));
    assert_eq!(facts["ip"], "10.0.0.7");

    change("ip -4 address flush dev eth0; ip link delete docker0");
    assert_eq!(until("addresses", json!({"eth0": "10.0.0.7"}))["ip"], "10.0.0.7");
    change(
        "ip address add 10.1.0.8/24 dev eth0; ip route add default via 10.1.0.1
         ip address add 2001:db8::8/64 dev eth0 nodad
         ip address add 2001:db8::9/64 dev eth0 nodad preferred_lft 0
         ip -6 route add default nexthop via fe80::1 dev eth0 nexthop via fe80::2 dev eth0",
    );
    assert_eq!(until("ip6", json!("2001:db8::8"))["ip"], "10.1.0.8");

    std::fs::write(os_release, "ID=two\n").expect("a file");
    until("os", json!("two"));
}
