//! Tests with hosts that are offline during a deploy, or that restart after a deploy.

use nix::sys::signal::Signal;
use quorate_base::store::Change;
use quorate_exchange::exports::records::keys;
use support::StatusExt;

use crate::deploy::cluster::Cluster;

#[test]
#[ignore = "needs etcd"]
fn offline_host_applies_only_the_newest_deploy() {
    let mut cluster = Cluster::new();
    let deploy = |cluster: &Cluster, name: &str| {
        cluster.manages(&[name]);
        cluster.write(&format!("files/{name}"), name);
        cluster.deploy(&[]).exits(0)
    };
    deploy(&cluster, "one");
    let code = cluster.agents.remove("h3").unwrap().stop(Signal::SIGTERM);
    assert_eq!(code, 0);
    deploy(&cluster, "two").says("h3        offline");
    deploy(&cluster, "three").says("h1 h2     converged").says("h3        offline");
    cluster.start(&["h3"]);
    cluster.gets("h3", "three", "three");
    cluster.all_converge();
    assert_eq!(cluster.file("h3", "two"), None);
    let log = cluster.agent("h3").log();
    let applied: Vec<&str> = log.lines().filter(|line| line.contains("deploy applied")).collect();
    assert!(applied.len() == 1 && applied[0].contains("id=3"), "{log}");
}

#[test]
#[ignore = "needs etcd"]
fn status_check_fails_for_failed_and_offline_hosts() {
    let mut cluster = Cluster::before_second_deploy();
    cluster.ask(&["status", "--check"]).exits(0);
    cluster.also_runs(&[("h2", "/bin/false")]);
    cluster.deploy(&[]).exits(6);
    cluster.ask(&["status"]).exits(0);
    cluster.ask(&["status", "--check"]).exits(6).says("1 resource failed");
    cluster.ask(&["rollback"]).exits(0);
    cluster.ask(&["status", "--check"]).exits(0);
    assert_eq!(cluster.agents.remove("h3").unwrap().stop(Signal::SIGTERM), 0);
    cluster.until("h3 is offline", |states| states["h3"] == "offline");
    cluster.ask(&["status", "--check"]).exits(6).says("h3        offline");
}

#[test]
#[ignore = "needs etcd"]
fn deploy_to_one_host_leaves_the_others_unchanged() {
    let mut cluster = Cluster::new();
    cluster.manages(&["motd"]);
    cluster.write("files/motd", "one");
    cluster.deploy(&[]).exits(0);
    let others = |cluster: &Cluster| ["h1", "h3"].map(|host| cluster.since(host, "motd"));
    let before = others(&cluster);
    cluster.write("files/motd", "two");
    cluster.deploy(&["--on", "h2"]).exits(0);
    assert_eq!(cluster.file("h2", "motd").as_deref(), Some("two"));
    cluster.kill("h2");
    cluster.until("h2 is offline", |states| states["h2"] == "offline");
    cluster.ask(&["status"]).exits(0).says("h1 h3     converged on deploy 1\nh2        offline");
    assert_eq!(others(&cluster), before);
    // Deploy the same directory again, now without `--on`. The command must reuse deploy 2 for the
    // other hosts, and must not create deploy 3.
    cluster.deploy(&[]).exits(0).says("deploy 2  stored");
    assert_eq!(cluster.stored()[0], [1, 2]);
    cluster.all_have("motd", "two");
}

#[test]
#[ignore = "needs etcd"]
fn restarted_agent_withdraws_no_export() {
    let mut cluster = Cluster::new();
    cluster.manages(&[]);
    let export = "graph: two\nresources:\n  file:\n  - {name: \"@@web\", content: x}\n";
    cluster.write("h2.yaml", export);
    let collect = "graph: site\ncollect:\n- {rule: r, kind: file, into: OUT/h3/, hosts: [h3], \
                   gone: remove, allow: [remove]}\n";
    cluster.write("site.yaml", collect);
    cluster.deploy(&[]).exits(0);
    assert_eq!(cluster.file("h3", "web").as_deref(), Some("x"));
    let since = cluster.since("h3", "web");
    let before = cluster.revision();
    for signal in [Signal::SIGKILL, Signal::SIGTERM] {
        cluster.agents.remove("h2").unwrap().stop(signal);
        cluster.start(&["h2"]);
        cluster.agent("h2").until(|status| {
            status.converged && status.deploy_id() == Some(1) && status.exports == 1
        });
    }
    cluster.all_converge();
    let changes = cluster.changes(&keys::records_prefix(), before);
    let is_gone = |change: &Change| matches!(change, Change::Delete { .. });
    assert!(!changes.iter().any(is_gone), "{changes:?}");
    assert_eq!(cluster.since("h3", "web"), since, "nothing happened there");
}

/// `rollback` must wait for a new report from each host. Here, h2 reports that it has applied
/// deploy 1. The test then freezes h2, sends deploy 2 to h2, and rolls back to deploy 1. The last
/// report from h2 still names deploy 1, so the rollback looks complete. But `rollback` cannot know
/// that h2 is frozen. It must assume that h2 has applied deploy 2 and has not reported that yet.
#[test]
#[ignore = "needs etcd"]
fn rollback_waits_for_a_host_that_has_not_reported() {
    let cluster = Cluster::before_second_deploy();
    let h2 = nix::unistd::Pid::from_raw(cluster.agent("h2").pid());
    nix::sys::signal::kill(h2, Signal::SIGSTOP).unwrap();
    cluster.deploy(&["--on", "h2", "--wait", "0"]).exits(6);
    let said = cluster.ask(&["rollback", "--wait", "1"]);
    nix::sys::signal::kill(h2, Signal::SIGCONT).unwrap();
    said.exits(6);
    cluster.all_converge();
    cluster.all_have("motd", "one");
}

#[test]
#[ignore = "needs etcd"]
fn all_lists_say_when_an_offline_host_was_last_seen() {
    let mut cluster = Cluster::before_second_deploy();
    let state = cluster.host("h1").state();
    let lists = ["host list", "deploy status", "cluster status", "status --on all"];
    let says_last_seen = |list: &str| {
        let mut command = support::PROGRAM.command();
        let said = support::Said::run(command.args(list.split(' ')).arg("--prefix").arg(&state));
        said.all().lines().any(|line| line.contains("h3") && line.contains("last seen 2"))
    };

    // The controller trusts a claim at once only if it has seen the host arrive.
    cluster.stop("h3");
    cluster.start(&["h3"]);
    cluster.until("h3 is back", |states| states["h3"] == "converged");
    cluster.stop("h3");
    for list in lists {
        support::wait_for(list, || says_last_seen(list).then_some(()));
    }

    cluster.start(&["h3"]);
    for list in lists {
        support::wait_for(list, || (!says_last_seen(list)).then_some(()));
    }
}
