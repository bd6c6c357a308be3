//! Packet loss, delay and rate limits have a measurable effect. These faults end when the network
//! is healed or their duration expires.

use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use super::faults::meddle;
use super::{Named, ask, need_engine};

fn address(demo: &Named, node: &str) -> String {
    demo.expect(0, &["exec", node, "--", "hostname -i"]).trim().to_owned()
}

#[test]
#[ignore = "needs a container engine"]
fn engine_bad_network_survives_a_restart_and_heals() {
    need_engine();
    let demo = Named::new("worn");
    demo.expect(0, &["up", "--insecure", "--wait", "60s"]);
    let text = demo.expect(0, &["loss", "h3", "--pct", "30"]);
    assert!(text.contains("h3 loses 30 %") && text.contains("of 200 probe packets"), "{text}");
    let ping = "ping -c 1000 -i 0.005 -W 1 -q h1 || true";
    let text = meddle(&demo, "h3", &ping.replace("h1", &address(&demo, "h1")));
    let back = text.split(", ").find_map(|part| part.strip_suffix(" packets received"));
    let lost = 1000 - back.unwrap_or(&text).parse::<u32>().unwrap();
    eprintln!("{lost} of 1000 probes were lost");
    // The fault drops 30 % of the incoming packets of h3. Node h3 sends the pings, so the fault
    // affects only the replies. About 300 of the 1000 pings should therefore get no reply.
    assert!((250..=350).contains(&lost), "{text}");
    let text = demo.expect(0, &["rate", "h2", "--kbit", "2048"]);
    assert!(text.contains("sends 2048 kbit/s at most") && text.contains("node sent "), "{text}");
    assert!(demo.run(&["status"]).stdout.windows(10).any(|part| part == b"loses 30 %"));

    demo.expect(0, &["restart", "h3"]);
    let faults: Value = serde_json::from_str(&demo.expect(0, &["faults", "--json"])).unwrap();
    let kinds: Vec<&str> =
        faults["faults"].as_array().unwrap().iter().filter_map(|f| f["fault"].as_str()).collect();
    assert_eq!(kinds, ["rate", "loss"]);
    assert_eq!(faults["faults"][1]["percent"], 30);

    let text = demo.expect(0, &["heal", "h3"]);
    assert_eq!(text.trim(), "healed    loss of h3");
    assert_eq!(demo.expect(0, &["heal"]).trim(), "healed    rate of h2");
    assert_eq!(demo.expect(0, &["faults"]), "no faults\n");
    demo.until(&["status"]);
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_a_bad_network_ends_by_itself() {
    need_engine();
    let demo = Named::new("timed");
    demo.expect(0, &["up", "--insecure", "--wait", "60s"]);
    let ask =
        "ETCDCTL_API=3 etcdctl --endpoints http://h2:2379 --command-timeout=2s endpoint health";
    let reach = ["exec", "h1", "--", ask];
    demo.expect(0, &reach);
    demo.expect(0, &["loss", "h2", "--pct", "100", "--for", "20s"]);
    let start = Instant::now();
    assert_ne!(demo.run(&reach).status.code(), Some(0), "nothing is lost");
    demo.until(&reach);
    assert!(start.elapsed() > Duration::from_secs(2), "it ended after {:?}", start.elapsed());
}

mod timing {
    use super::*;
    use crate::engine_cluster::{limits_speed, wait_for, within};

    /// Whether a round trip fits a delay of 50 ms. A busy machine only adds to it.
    fn is_late(ms: f64) -> bool {
        (47.0..=if limits_speed() { 53.0 } else { 1000.0 }).contains(&ms)
    }

    fn is_prompt(ms: f64) -> bool {
        ms < if limits_speed() { 2.0 } else { 20.0 }
    }

    /// Returns the median round-trip time in milliseconds from h1 to the node `to`. On a busy
    /// machine, only the shortest time shows the delay.
    fn trips(demo: &Named, to: &str) -> f64 {
        let ping = format!("ping -c 21 -i 0.02 {}", address(demo, to));
        let text = meddle(demo, "h1", &ping);
        let times = text.lines().filter_map(|line| line.split_once("time=")?.1.split(' ').next());
        let mut times: Vec<f64> = times.map(|time| time.parse().unwrap()).collect();
        // Allow a few missing replies: when a delay fault ends, packets that are still queued may
        // be lost.
        assert!(times.len() >= if limits_speed() { 18 } else { 1 }, "{text}");
        times.sort_by(f64::total_cmp);
        times[if limits_speed() { 10 } else { 0 }]
    }

    /// The container that delays the packets of h1.
    fn holder(demo: &Named) -> Option<String> {
        let (_, seen) = ask("GET", "/containers/json", &Value::Null).unwrap();
        let own = |container: &&Value| {
            let labels = &container["Labels"];
            labels["dev.quorate.cluster"] == demo.name.as_str()
                && labels["dev.quorate.timer"] == "h1/wear"
        };
        let found = seen.as_array().unwrap().iter().find(own)?;
        Some(found["Id"].as_str().unwrap().to_owned())
    }

    #[test]
    #[ignore = "needs a container engine"]
    fn engine_delay_to_one_node_is_exact_and_ends() {
        need_engine();
        let demo = Named::new("late");
        demo.expect(0, &["up", "--insecure", "--wait", "60s"]);
        let delay = ["delay", "h1", "50ms", "--to", "h2"];
        let text = demo.expect(0, &delay);
        assert!(
            text.contains("h1 receives packets delayed by 50 ms from h2")
                && text.contains(if limits_speed() { "answers took 5" } else { "answers took" }),
            "{text}"
        );
        let (late, other) = (trips(&demo, "h2"), trips(&demo, "h3"));
        eprintln!("50 ms more: {late} ms to h2, {other} ms to h3");
        assert!(is_late(late) && is_prompt(other), "{late} {other}");

        // Start another command that raises the delay, and interrupt that command. The previous
        // delay must be restored.
        let mut longer = demo.spawn(&["delay", "h1", "--ms", "3000"]);
        let is_longer = || demo.expect(0, &["faults"]).contains("3000 ms");
        within("the longer delay", 20.0, || wait_for("it begins", is_longer));
        kill(Pid::from_raw(longer.id() as i32), Signal::SIGINT).unwrap();
        assert_eq!(longer.wait().unwrap().code(), Some(130));
        let late = trips(&demo, "h2");
        assert!(is_late(late), "{late}");

        let id = holder(&demo).unwrap();
        let start = Instant::now();
        let (status, said) = ask("POST", &format!("/containers/{id}/kill"), &Value::Null).unwrap();
        assert_eq!(status, 204, "{said}");
        let restored = trips(&demo, "h2");
        eprintln!("{restored} ms, {:?} after the kill and with the measurement", start.elapsed());
        assert!(is_prompt(restored), "{restored}");

        // A helper container delays the packets. The helper must stop and start together with node
        // h1.
        demo.expect(0, &["kill", "h1"]);
        assert_eq!(holder(&demo), None);
        demo.expect(0, &["start", "h1"]);
        assert!(trips(&demo, "h2") > 47.0);
        assert!(holder(&demo).is_some());
        demo.expect(0, &["kill", "h1"]);
        within("the helper", 5.0, || wait_for("it ends", || holder(&demo).is_none()));
        demo.expect(0, &["start", "h1"]);

        assert_eq!(demo.expect(0, &["heal"]).trim(), "healed    delay of h1");
        let (healed, tables) = (trips(&demo, "h2"), meddle(&demo, "h1", "nft list tables"));
        assert!(is_prompt(healed) && !tables.contains("quorate-late"), "{healed} {tables}");
        // The delay must outlast the command's own check of it.
        let lasting = if limits_speed() { "4s" } else { "20s" };
        demo.expect(0, &["delay", "h1", "--ms", "30", "--jitter", "5", "--for", lasting]);
        within("a timed delay", 10.0, || wait_for("it ends", || is_prompt(trips(&demo, "h3"))));
        assert_eq!(demo.expect(0, &["faults"]), "no faults\n");
    }

    // tier: long
    #[test]
    #[ignore = "needs a container engine"]
    fn engine_rate_to_one_node_does_not_limit_others() {
        need_engine();
        let demo = Named::new("slow");
        demo.expect(0, &["up", "--insecure", "--wait", "60s"]);
        let text = demo.expect(0, &["rate", "h1", "--kbit", "512", "--to", "h2"]);
        assert!(text.contains("h1 sends 512 kbit/s at most to h2"), "{text}");
        // The rate limit lets an initial burst of bytes through without delay. The ping packet must
        // be larger than that burst.
        let ping = |node| format!("ping -c 1 -s 30000 -q {}", address(&demo, node));
        let time = |node| -> f64 {
            let text = meddle(&demo, "h1", &ping(node));
            let times =
                text.lines().find_map(|line| line.strip_prefix("round-trip min/avg/max = "));
            times
                .and_then(|times| times.split('/').next()?.parse().ok())
                .unwrap_or_else(|| panic!("{text}"))
        };
        let best = |node| (0..5).map(|_| time(node)).find(|ms| *ms < 50.0);
        let (slow, other) = (time("h2"), best("h3"));
        assert!(slow > 150.0 && other.is_some(), "{slow} {other:?}");
        assert_eq!(demo.expect(0, &["heal"]).trim(), "healed    rate of h1");
        assert!(best("h2").is_some());
    }
}
