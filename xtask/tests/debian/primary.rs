//! Takes the Redis servers of the example `primary` through restarts and a new password, under
//! steady writes. The steps are in `primary.sh`.

use super::support::Nodes;

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_redis_loses_no_write_in_a_restart_or_a_rotation() {
    let mut flags = vec!["--nodes", "4"];
    for package in ["age", "haproxy", "redis-sentinel", "redis-server"] {
        flags.extend(["--packages", package]);
    }
    let nodes = Nodes::for_deploys(&flags);
    let site = lab::paths::root().join("examples/primary/site");
    nodes.cluster(&["cp", site.to_str().unwrap(), "h1:/root/site"]);

    // Each part has its own time limit.
    for part in [
        "install_servers",
        "change_setting",
        "rotate_password",
        "drain_primary",
        "block_switchover",
    ] {
        let script = [include_str!("prelude.sh"), include_str!("primary.sh"), part].concat();
        for result in nodes.sh(&script).lines().filter_map(|line| line.strip_prefix("result: ")) {
            eprintln!("{part}: {result}");
        }
    }
}
