//! Tests `cluster roll`, which restarts all agents. A client keeps writing during the restarts.

use serde_json::Value;

use super::hosts::{hosts, of, up, writer};

#[test]
#[ignore = "needs etcd"]
fn roll_of_single_voter_needs_allow_gap() {
    let hosts = hosts(1, 1);
    let said = hosts[0].cluster(&["roll"]);
    assert_eq!(said.code, 3, "{}", said.all());
    assert!(
        said.err.contains("has only 1 voter, so writes would stop during a restart"),
        "{}",
        said.err
    );
    let dry = hosts[0].cluster(&["roll", "--allow-gap", "--dry-run"]);
    assert_eq!(dry.out, "would restart: h1\n", "{}", dry.all());
    let before = hosts[0].cluster(&["status", "--json"]).json();
    // Start times have a resolution of one second, so some of these agents restart in their first.
    for _ in 0..3 {
        let said = hosts[0].cluster(&["roll", "--allow-gap", "--pause", "0"]);
        assert_eq!(said.exits(0).out, "restarted: h1\n");
    }
    let report = hosts[0].cluster(&["status", "--json"]).json();
    assert_eq!(report["cluster"]["uuid"], before["cluster"]["uuid"], "{report}");
}

mod timing {
    use support::assert_within;

    use super::*;

    #[test]
    #[ignore = "needs etcd"]
    fn roll_restarts_each_agent_once_and_leader_last() {
        let hosts = hosts(3, 3);
        let before = hosts[0].cluster(&["status", "--json"]).json();
        let leader = before["cluster"]["leader"].as_str().unwrap().to_owned();
        let pids: Vec<i32> = hosts.iter().map(crate::cluster_commands::hosts::Host::pid).collect();
        let writer = writer(&hosts);
        let said = hosts[1].cluster(&["roll", "--pause", "1", "--json"]);
        let written = writer.end();
        println!("{written:?} {}", said.all());
        assert_eq!(said.code, 0, "{}", said.all());
        let order = said.json()["hosts"].clone();
        let order: Vec<&str> = order.as_array().unwrap().iter().filter_map(Value::as_str).collect();
        assert_eq!((order.len(), order.last().copied()), (3, Some(leader.as_str())), "{order:?}");
        assert_eq!(written.failed, 0, "{written:?}");
        // The pause usually lasts about 0.2 s.
        assert_within(3, "the longest pause between writes", written.gap);
        let report = hosts[0].until("all are back", |report| up(report) == 3);
        for (host, pid) in hosts.iter().zip(pids) {
            let started = |report: &Value| of(report, &host.name)["agent"]["started"].as_u64();
            assert!(started(&report) > started(&before), "{} is not new: {report}", host.name);
            assert_eq!(of(&report, &host.name)["agent"]["pid"].as_i64(), Some(i64::from(pid)));
            assert_eq!(host.pid(), pid, "a supervisor sees the same process");
        }
    }
}
