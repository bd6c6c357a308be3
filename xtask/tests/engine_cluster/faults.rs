//! Tests the commands that create and list network partitions. A partition must stay active when a
//! node restarts. The command `heal` must restore the original routes of the nodes.

use std::net::TcpStream;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use super::{Named, ask, ask_text, delays, need_engine, wait_for};

pub(super) const PUT: &str = "ETCDCTL_API=3 etcdctl --endpoints http://$(hostname):2379 \
                   --command-timeout=2s put";

pub(super) fn routes(demo: &Named) -> String {
    demo.expect(0, &["exec", "--all", "--", "ip route"])
}

#[test]
#[ignore = "needs a container engine"]
fn engine_cut_survives_a_restart_and_heals() {
    need_engine();
    let demo = Named::new("cut");
    demo.expect(0, &["up", "--insecure", "--wait", "60s"]);
    let before = routes(&demo);
    let text = demo.expect(0, &["partition", "h3", "--from", "h1,h2"]);
    assert!(
        text.contains(
            "cut       h3 from h1, h2\nchecked   4 of 4 probes were blocked, as expected"
        ),
        "{text}"
    );

    demo.until(&["exec", "h1", "--", &format!("{PUT} a 1")]);
    demo.expect(1, &["exec", "h3", "--", &format!("{PUT} a 2")]);
    let status = demo.expect(1, &["status"]);
    assert!(status.contains("cut from h3") && status.contains("cut from h1, h2"), "{status}");
    let status: Value = serde_json::from_str(&demo.expect(1, &["status", "--json"])).unwrap();
    assert_eq!(status["nodes"][2]["unreached"], serde_json::json!(["h1", "h2"]));
    // This machine still reaches a node that is cut off from the others.
    TcpStream::connect(status["nodes"][2]["client"].as_str().unwrap()).unwrap();

    demo.expect(0, &["restart", "h3"]);
    let faults = demo.expect(0, &["faults"]);
    assert_eq!(faults.matches(" in force ").count(), 4, "{faults}");
    demo.expect(0, &["kill", "h1"]);
    let faults = demo.expect(0, &["faults"]);
    assert_eq!(faults.matches(" when it starts ").count(), 1, "{faults}");
    demo.expect(0, &["up", "--insecure", "--no-wait"]);
    assert_eq!(demo.expect(0, &["faults"]).matches(" in force ").count(), 4);

    let healed = demo.expect(0, &["heal"]);
    assert_eq!(healed, "healed    h1 and h3\nhealed    h2 and h3\n");
    demo.until(&["status"]);
    assert_eq!(routes(&demo), before);
    assert_eq!(demo.expect(0, &["faults"]), "no faults\n");
    assert_eq!(demo.expect(0, &["heal"]).trim(), "nothing to heal");
    assert!(!demo.left().iter().any(|name| name.contains("-cut-h")), "{:?}", demo.left());
    let data = "ETCDCTL_API=3 etcdctl --endpoints http://$(hostname):2379 get a --print-value-only";
    assert_eq!(demo.expect(0, &["exec", "h3", "--", data]), "1\n");
}

#[test]
#[ignore = "needs a container engine"]
fn engine_unplugged_node_returns_at_its_old_address() {
    need_engine();
    let demo = Named::new("cable");
    demo.expect(0, &["up", "--insecure", "--wait", "60s"]);
    // When a node is reconnected, the number in its interface name can change. So compare the
    // routes without that number.
    let interface = regex::Regex::new(r"\beth\d+").unwrap();
    let plain = |routes: String| interface.replace_all(&routes, "eth").into_owned();
    let before = plain(routes(&demo));
    let status =
        || -> Value { serde_json::from_slice(&demo.run(&["status", "--json"]).stdout).unwrap() };
    let client = status()["nodes"][2]["client"].as_str().unwrap().to_owned();
    // Give h3 two faults: a partition and an unplugged network. This tests that `heal` undoes the
    // partition before it reconnects h3. The partition adds a blocking route, and the container
    // engine cannot reconnect h3 while that route exists.
    demo.expect(0, &["partition", "h3", "--from", "h1"]);
    let text = demo.expect(0, &["isolate", "h3", "--mode", "unplug"]);
    assert!(text.contains("cut       h3 from h1, h2, unplugged\nchecked   4 of 4 "), "{text}");
    // Podman keeps the published port open, but nothing may answer behind it.
    if let Ok(mut connection) = TcpStream::connect(&client) {
        connection.set_read_timeout(Some(std::time::Duration::from_secs(2))).unwrap();
        let sent = lab::http::send(&mut connection, "GET /version", &[], "");
        let response = sent.and_then(|()| lab::http::Response::read(connection));
        assert_eq!(response.ok().and_then(|response| response.status()), None);
    }
    demo.until(&["exec", "h1", "--", &format!("{PUT} a 1")]);
    assert!(demo.expect(1, &["status"]).contains("  unplugged\n"));
    assert_eq!(status()["nodes"][2]["unreached"], serde_json::json!(["h1", "h2"]));
    assert_eq!(status()["nodes"][1]["unreached"], serde_json::json!(["h3"]));
    let faults = demo.expect(0, &["faults"]);
    assert!(faults.contains("h3    unplugged") && !faults.contains("not in force"), "{faults}");

    let text = demo.expect(5, &["restart", "h3"]);
    assert!(
        text.contains("h3 is unplugged from the network, and its agent cannot start without"),
        "{text}"
    );

    let healed = demo.expect(0, &["heal"]);
    assert_eq!(healed, "healed    h3 is connected to the network again\nhealed    h1 and h3\n");
    demo.until(&["status"]);
    TcpStream::connect(&client).unwrap();
    assert_eq!(plain(routes(&demo)), before);
    assert_eq!(demo.expect(0, &["faults"]), "no faults\n");

    let text = demo.expect(2, &["partition", "h1", "--from", "h2", "--mode", "unplug"]);
    assert!(text.contains("but this cut of h1 keeps some connections. Use isolate"), "{text}");
    let text = demo.expect(2, &["isolate", "h1", "--mode", "unplug", "--for", "1s"]);
    assert!(text.contains("Leave out --for, and use cargo xtask cluster heal."), "{text}");
}

#[test]
#[ignore = "needs a container engine"]
fn engine_timed_cut_ends_by_itself() {
    need_engine();
    let demo = Named::new("timed");
    demo.expect(0, &["up", "--nodes", "3", "--voters", "1", "--wait", "60s"]);
    let before = routes(&demo);
    let text = demo.expect(0, &["isolate", "h2", "--mode", "reject", "--for", "15s"]);
    assert!(text.contains("cut       h2 from h1, h3, packets are rejected, for 15s"), "{text}");
    // This second partition of h2 has no time limit, so it must remain when the first partition
    // expires.
    demo.expect(0, &["partition", "h2", "--from", "h3", "--one-way"]);
    let text = demo.expect(1, &["exec", "h2", "--", "nc -w 1 h1 2379 </dev/null"]);
    assert!(text.contains("No route to host"), "{text}");
    wait_for("the timed cut ends", || {
        !demo.expect(0, &["faults"]).contains("h1") && !routes(&demo).contains("unreachable")
    });
    let faults = demo.expect(0, &["faults", "--json"]);
    let faults: Value = serde_json::from_str(&faults).unwrap();
    assert_eq!(faults["faults"].as_array().map(Vec::len), Some(1), "{faults}");
    let kept = &faults["faults"][0];
    assert_eq!(
        (&kept["node"], &kept["peer"], &kept["state"]),
        (&"h2".into(), &"h3".into(), &"in force".into(),)
    );
    demo.expect(0, &["heal", "h3"]);
    assert_eq!(routes(&demo), before);

    demo.expect(0, &["partition", "h2", "--from", "h3"]);
    let cut = routes(&demo);
    for delay in delays(4, 900) {
        let mut more = demo.spawn(&["isolate", "h2", "--mode", "reject"]);
        std::thread::sleep(delay);
        kill(Pid::from_raw(more.id() as i32), Signal::SIGINT).unwrap();
        if more.wait().unwrap().success() {
            // The command had already finished when the signal arrived.
            break;
        }
        assert_eq!(routes(&demo), cut, "the earlier state is restored, after {delay:?}");
    }

    let text = demo.expect(2, &["partition", "h1,h2", "--from", "h2"]);
    assert!(text.contains("h2 is on both sides of the cut"), "{text}");
    let text = demo.expect(4, &["isolate", "h7"]);
    assert!(text.contains("has no node h7. It has h1, h2, h3"), "{text}");
}

/// Runs a script in a helper container that shares a node's network namespace. The script can use
/// the network tools and may change routes. Returns the script's output.
pub(super) fn meddle(demo: &Named, node: &str, script: &str) -> String {
    let name = format!("/quorate-{}-{node}", demo.name);
    let (_, seen) = ask("GET", "/containers/json", &Value::Null).unwrap();
    let all = seen.as_array().into_iter().flatten();
    let mut all = all.filter(|c| c["Names"][0] == name.as_str());
    let own = all.next().unwrap();
    let (_, images) = ask("GET", "/images/json", &Value::Null).unwrap();
    let mut tools = (images.as_array().into_iter().flatten())
        .filter_map(|image| image["RepoTags"][0].as_str())
        .filter(|tag| tag.starts_with("localhost/quorate-tools:"));
    // Other tests build images in which `nft` is really `ls` or `true`. Skip these images.
    let checked = format!("nft --version | grep -q nftables || exit {FAKE_NFT}; {script}");
    let run = |image: &str, script: &str| run_beside(own["Id"].as_str().unwrap(), image, script);
    let (code, said) = tools
        .find_map(|image| run(image, &checked).filter(|(code, _)| *code != FAKE_NFT))
        .or_else(|| run(own["Image"].as_str().unwrap(), script))
        .unwrap();
    assert_eq!(code, 0, "{said}");
    said
}

/// The exit code of a helper whose image has no real `nft`.
const FAKE_NFT: i64 = 99;

/// Runs a script in a new container that shares the network of the container `id`. Returns the
/// script's exit code and output, or `None` if another test has removed the image.
fn run_beside(id: &str, image: &str, script: &str) -> Option<(i64, String)> {
    let body = serde_json::json!({
        "Image": image,
        "Tty": true,
        "Cmd": ["sh", "-c", script],
        "HostConfig": {
            "NetworkMode": format!("container:{id}"),
            "CapAdd": ["NET_ADMIN", "NET_RAW"],
        },
    });
    let (status, made) = ask("POST", "/containers/create", &body).unwrap();
    if status == 404 {
        return None;
    }
    assert_eq!(status, 201, "{made}");
    let helper = format!("/containers/{}", made["Id"].as_str().unwrap());
    assert_eq!(ask("POST", &format!("{helper}/start"), &Value::Null).unwrap().0, 204);
    let (_, ended) = ask("POST", &format!("{helper}/wait"), &Value::Null).unwrap();
    let (_, said) = ask_text("GET", &format!("{helper}/logs?stdout=1"), &Value::Null).unwrap();
    assert_eq!(ask("DELETE", &helper, &Value::Null).unwrap().0, 204);
    Some((ended["StatusCode"].as_i64().unwrap(), said.replace('\r', "")))
}

#[test]
#[ignore = "needs a container engine"]
fn engine_ineffective_cut_is_undone_and_exits_with_7() {
    need_engine();
    let demo = Named::new("leak");
    demo.expect(0, &["up", "--nodes", "2", "--voters", "1", "--wait", "60s"]);
    let before = routes(&demo);
    let address = demo.expect(0, &["exec", "h2", "--", "hostname -i"]);
    // Add h2's IP address to h1's loopback device. Probes from h1 to h2 are then answered by h1
    // itself, so the partition appears to have no effect.
    meddle(&demo, "h1", &format!("ip addr add {}/32 dev lo", address.trim()));
    let text = demo.expect(7, &["partition", "h1", "--from", "h2", "--one-way"]);
    assert!(text.contains("the network cut had no effect and was undone: h1 reached h2"), "{text}");
    assert_eq!(routes(&demo), before);
    assert_eq!(demo.expect(0, &["faults"]), "no faults\n");
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_ring_and_bridge_cut_distant_nodes() {
    need_engine();
    let demo = Named::new("ring");
    demo.expect(0, &["up", "--nodes", "4", "--voters", "1", "--wait", "60s"]);
    let before = routes(&demo);
    let text = demo.expect(0, &["ring"]);
    assert!(text.contains("cut       h1 from h3\ncut       h2 from h4\n"), "{text}");
    assert!(text.contains("checked   4 of 4 probes were blocked, as expected"), "{text}");
    demo.expect(0, &["heal"]);
    let text = demo.expect(0, &["bridge", "h1"]);
    assert!(text.contains("cut       h2, h3 from h4\nchecked   4 of 4 probes"), "{text}");
    demo.expect(0, &["heal"]);
    assert_eq!(routes(&demo), before);
    let text = demo.expect(4, &["bridge", "h9"]);
    assert!(text.contains("has no node h9"), "{text}");
}
