//! Takes the three ZooKeepers of the example `quorum` through routine work, under steady writes.
//! The steps are in `quorum.sh`.

use super::support::Nodes;

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_zookeeper_keeps_its_quorum_through_routine_work() {
    let nodes = Nodes::for_deploys(&["--nodes", "4", "--packages", "zookeeper"]);
    let site = lab::paths::root().join("examples/quorum/site");
    nodes.cluster(&["cp", site.to_str().unwrap(), "h1:/root/site"]);
    nodes.write("/root/zookeeper.pl", include_str!("zookeeper.pl"));

    // Each part has its own time limit.
    let run = |hosts: &str, part: &str| {
        let script = [include_str!("prelude.sh"), include_str!("quorum.sh"), part].concat();
        let output =
            nodes.cluster(&["exec", hosts, "--timeout", "240s", "--", "sh", "-ec", &script]);
        for result in output.lines().filter_map(|line| line.strip_prefix("result: ")) {
            eprintln!("{part}: {result}");
        }
    };
    run("--all", "shrink_java");
    run("h1", "install_members");
    run("--all", "offer 9.1; offer 9.2");
    for part in ["release", "upgrade", "bad_template"] {
        run("h1", part);
    }

    nodes.cluster(&["kill", "h3"]);
    for part in [
        "await_death",
        "release_beside_dead",
        "upgrade_beside_dead",
        "bad_template_beside_dead",
        "replace_dead",
        "find_writes",
    ] {
        run("h1", part);
    }
}
