//! Runs a `cron` job with `lock` on three voters, through a kill, a partition and a lost quorum.

use std::collections::BTreeMap;

use super::support::Nodes;

const HOSTS: [&str; 3] = ["h1", "h2", "h3"];
const PERIOD: u64 = 3;
const SITE: &str = "language: 3
graph: g
resources:
  cron: [{name: tick, time: '*:*:0/3', lock: tick, cmd: 'echo ran >>/root/runs'}]
";

/// Waits until one of these hosts has run the job a few more times.
fn await_runs(nodes: &Nodes, hosts: &str) {
    let count = || {
        let output = nodes.cluster(&["exec", hosts, "--", "sh", "-c", "cat /root/runs || true"]);
        output.lines().filter(|line| line.ends_with("ran")).count()
    };
    let wanted = count() + 5;
    crate::engine_cluster::eventually(|| (count() >= wanted).then_some(()).ok_or("too few runs"));
}

/// The host that has run each start, by the scheduled second.
fn starts(nodes: &Nodes) -> BTreeMap<u64, &'static str> {
    let script =
        "journalctl -u quorate -o cat | sed -n 's/.* runs the start of //p' | date -f - +%s";
    let mut all = BTreeMap::new();
    for host in HOSTS {
        for start in nodes.cluster(&["exec", host, "--", "sh", "-ec", script]).lines() {
            let other = all.insert(start.parse().unwrap(), host);
            assert_eq!(other, None, "{start} has also run on {host}");
        }
    }
    all
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_job_with_a_lock_runs_each_start_once() {
    let empty = lab::paths::root().join("examples/everyday/empty");
    let nodes = Nodes::up(&["--nodes", "3", "--deploy", empty.to_str().unwrap()]);
    nodes.sh("mkdir /root/site");
    nodes.write("/root/site/site.yaml", SITE);
    nodes.sh("quorate deploy /root/site");
    await_runs(&nodes, "all");
    assert!(nodes.sh("quorate events --on all").contains(" runs the start of "));

    let faults = [("h1", "h2,h3"), ("h2", "h1,h3"), ("h3", "h1,h2")];
    for (host, others) in faults {
        for (fault, cure) in [("kill", "start"), ("isolate", "heal")] {
            nodes.cluster(&[fault, host]);
            await_runs(&nodes, others);
            nodes.cluster(&[cure, host]);
            await_runs(&nodes, "all");
        }
    }
    let all = starts(&nodes);
    let (first, last) = (*all.keys().next().unwrap(), *all.keys().last().unwrap());
    let missed = (last - first) / PERIOD + 1 - all.len() as u64;
    eprintln!("{} starts, none twice, {missed} missed", all.len());
    // Each killed or isolated host can take one start with it.
    assert!(missed <= 2 * faults.len() as u64, "{all:?}");

    nodes.cluster(&["kill", "h2", "h3"]);
    let status = || nodes.try_sh("quorate status").output;
    crate::engine_cluster::eventually(|| {
        status().contains("was missed").then_some(()).ok_or_else(status)
    });
}
