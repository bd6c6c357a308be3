//! `up --deploy` and `deploy` send a directory from this machine to nodes that have no local graph
//! file.

use std::fs;

use super::{Named, need_engine};

#[test]
#[ignore = "needs a container engine"]
fn engine_directory_of_this_machine_is_deployed_to_all_nodes() {
    need_engine();
    let demo = Named::new("deploy");
    let home = tempfile::tempdir().unwrap();
    let directory = home.path().to_str().unwrap();
    let site = "graph: site\nresources:\n  file:\n  - {name: /tmp/motd, source: motd}\n";
    fs::write(home.path().join("site.yaml"), site).unwrap();
    fs::write(home.path().join("motd"), "one\n").unwrap();
    let up = ["up", "--nodes", "2", "--wait", "60s", "--deploy", directory];
    let text = demo.expect(0, &up);
    let end =
        format!("h1 h2     converged\nwatch     cargo xtask cluster --name {} view\n", demo.name);
    assert!(text.ends_with(&end), "{text}");

    demo.expect(0, &["node", "rm", "h2", "--wait", "60s"]);
    fs::write(home.path().join("motd"), "two\n").unwrap();
    let text = demo.expect(0, &up);
    assert!(text.contains("1 of 1 started") && text.contains("deploy 2  stored"), "{text}");
    assert_eq!(demo.expect(0, &["exec", "h2", "--", "cat /tmp/motd"]), "two\n");

    fs::write(home.path().join("site.yaml"), site.replace("source", "sorce")).unwrap();
    let text = demo.expect(1, &["deploy", directory, "--on", "h1"]);
    assert!(text.contains("site.yaml") && text.contains("nothing was deployed"), "{text}");
    let left = demo.expect(0, &["exec", "h1", "--", "ls /etc/quorate"]);
    assert!(!left.contains("deploy"), "{left}");
}

/// Simulates a deploy with a bad firewall rule that disconnects a node. A node cannot change its
/// own firewall, so the deploy only writes "closed" to a file. When that text appears, the test
/// itself disconnects the node with `cluster isolate`.
// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_host_that_a_deploy_cuts_off_returns_by_itself() {
    need_engine();
    let (demo, home) = (Named::new("return"), tempfile::tempdir().unwrap());
    let directory = home.path().to_str().unwrap();
    let shows = |node: &str, command: &str, text: &str| {
        demo.until(&["exec", node, "--", &format!("{command} | grep '{text}'")]);
    };
    let site = "graph: site\nresources:\n  file:\n  - {name: /tmp/firewall, content: open}\n";
    fs::write(home.path().join("site.yaml"), site).unwrap();
    demo.expect(0, &["up", "--wait", "60s", "--deploy", directory]);

    let reload = "until test -e /tmp/reloaded; do sleep 1; done";
    let reload = format!("  exec:\n  - {{name: reload, shell: /bin/sh, cmd: '{reload}'}}\n");
    fs::write(home.path().join("site.yaml"), site.replace("open", "closed") + &reload).unwrap();
    // The cut must heal within this time after the revert, or the deploy gets a second trial.
    demo.expect(6, &["deploy", directory, "--on", "h1", "--return-after", "30", "--wait", "0"]);
    shows("h1", "cat /tmp/firewall", "closed");
    demo.expect(0, &["isolate", "h1"]);
    demo.expect(0, &["exec", "h1", "--", "touch /tmp/reloaded"]);
    shows("h2", "quorate deploy status", "h1  *offline");
    shows("h2", "quorate deploy status", "h2 h3  *converged on deploy 1");
    for node in ["h2", "h3"] {
        assert_eq!(demo.expect(0, &["exec", node, "--", "cat /tmp/firewall"]).trim(), "open");
    }

    shows("h1", "cat /tmp/firewall", "open");
    demo.expect(0, &["heal"]);
    shows(
        "h2",
        "quorate deploy status",
        "h1  *rejected, keeps deploy 1: the host lost contact with the cluster",
    );
}

mod long {
    use super::*;

    #[test]
    #[ignore = "needs a container engine"]
    fn engine_host_behind_a_slow_link_gets_a_deploy() {
        need_engine();
        let (demo, home) = (Named::new("far"), tempfile::tempdir().unwrap());
        let directory = home.path().to_str().unwrap();
        let site = "graph: site\nresources:\n  file:\n  - {name: /tmp/far, content: near}\n";
        fs::write(home.path().join("site.yaml"), site).unwrap();
        let up = ["up", "--nodes", "2", "--voters", "1", "--wait", "60s", "--deploy", directory];
        demo.expect(0, &up);
        for delay in ["600ms", "1200ms"] {
            demo.expect(0, &["delay", "h2", delay]);
            // h2 must connect again, with the delay in force.
            demo.expect(0, &["restart", "h1"]);
            fs::write(home.path().join("site.yaml"), site.replace("near", delay)).unwrap();
            demo.until(&["deploy", directory, "--wait", "300"]);
            demo.until(&["exec", "h2", "--", "grep", delay, "/tmp/far"]);
        }
    }
}
