//! Tests that repeated network partitions leave no routes or packet filter rules behind. Also tests
//! that a partition ends by itself when its `--for` duration expires.

use std::process::Child;
use std::time::{Duration, Instant};

use super::faults::{PUT, meddle, routes};
use super::{Named, need_engine, rounds};

/// The packet filter rules and queues of each node.
pub(super) fn rules(demo: &Named) -> String {
    let script = "/usr/sbin/nft -s list ruleset; /usr/sbin/tc qdisc show";
    ["h1", "h2", "h3"].map(|node| meddle(demo, node, script)).concat()
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_repeated_cuts_leave_nothing_behind() {
    need_engine();
    let demo = Named::new("again");
    demo.expect(0, &["up", "--insecure", "--wait", "60s"]);
    // Inject and heal a fault first, so that the image with the network tools gets built.
    demo.expect(0, &["loss", "h3", "--pct", "50"]);
    demo.expect(0, &["heal"]);
    let before = (routes(&demo), rules(&demo));
    for round in 1..=rounds(2) {
        let text = demo.expect(0, &["partition", "h3", "--from", "h1,h2"]);
        assert!(
            text.contains("checked   4 of 4 probes were blocked, as expected"),
            "{round}: {text}"
        );
        // Packets are dropped, so there is no error, only a timeout.
        let silent = "nc -w 1 h1 2380 </dev/null 2>&1";
        let text = demo.expect(1, &["exec", "h3", "--", silent]);
        assert!(text.contains("timed out"), "{round}: {text}");
        demo.expect(1, &["exec", "h3", "--", &format!("{PUT} lost {round}")]);
        for node in ["h1", "h2", "h3"] {
            demo.expect(0, &["exec", node, "--", "true"]);
        }
        demo.expect(0, &["heal"]);
        let healed = Instant::now();
        demo.until(&["status"]);
        eprintln!("round {round}: whole again after {:.1} s", healed.elapsed().as_secs_f64());
    }
    assert_eq!((routes(&demo), rules(&demo)), before);
    demo.expect(0, &["exec", "--all", "--", "for h in h1 h2 h3; do nslookup $h || exit 1; done"]);
}

mod timing {
    use super::*;
    use crate::engine_cluster::{assert_within, wait_for};

    // tier: long
    #[test]
    #[ignore = "needs a container engine"]
    fn engine_timed_cut_ends_after_its_command_was_killed() {
        need_engine();
        let demo = Named::new("orphan");
        demo.expect(0, &["up", "--nodes", "2", "--voters", "1", "--wait", "60s"]);
        let before = routes(&demo);
        let start = Instant::now();
        let mut maker: Child = demo.spawn(&["isolate", "h2", "--for", "10s"]);
        wait_for("the cut", || routes(&demo) != before);
        assert_within("the cut", 5.0, start.elapsed());
        drop(maker.kill());
        maker.wait().unwrap();
        wait_for("the end of the cut", || routes(&demo) == before);
        assert_within("the end of the cut", 10.0 + 7.0, start.elapsed());
        assert_eq!(demo.expect(0, &["faults"]), "no faults\n");
    }

    // tier: long
    #[test]
    #[ignore = "needs a container engine"]
    fn engine_rejected_connection_fails_immediately() {
        need_engine();
        let demo = Named::new("reject");
        demo.expect(0, &["up", "--nodes", "2", "--voters", "1", "--wait", "60s"]);
        demo.expect(0, &["partition", "h2", "--mode", "reject"]);
        let timed = "time nc -w 5 h1 2379 </dev/null";
        let text = demo.expect(1, &["exec", "h2", "--", timed]);
        assert!(text.contains("No route to host"), "{text}");
        let real = text.lines().find_map(|line| line.strip_prefix("real")).unwrap_or(&text);
        let seconds: f64 =
            real.trim().trim_start_matches("0m").trim_end_matches('s').trim().parse().unwrap();
        assert_within("the rejection", 0.05, Duration::from_secs_f64(seconds));
    }
}
