//! These tests run `cargo xtask cluster` with a real container engine.
//!
//! To find leftovers, the tests query the container engine directly instead of trusting the
//! toolkit. The name of a test that needs an engine starts with `engine_`. Without an engine,
//! `cargo xtask test` reports these tests as skipped.

use std::io::Write;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use dice::Dice;
use lab::http::{self, Response};
use lab::skip;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

pub(crate) use self::named::Named;

mod apart;
mod by_hand;
mod chaos;
mod composed;
mod deployed;
mod doctor;
mod faults;
mod figures;
mod first_site;
mod kept;
mod live;
mod local;
mod logged;
mod named;
mod net_admin;
mod nodes;
mod power;
mod pruned;
mod refused;
mod screen;
mod slow;
mod snapshots;
mod stuck;
mod view;
mod wire;
mod worn;

/// Sends one request to the container engine. Returns the status and the JSON body.
fn ask(method: &str, path: &str, body: &Value) -> std::io::Result<(u16, Value)> {
    let (status, text) = ask_text(method, path, body)?;
    Ok((status, serde_json::from_str(&text).unwrap_or(Value::Null)))
}

/// Like `ask`, but returns the response body as text.
fn ask_text(method: &str, path: &str, body: &Value) -> std::io::Result<(u16, String)> {
    let response = Response::read(send(method, path, body)?)?;
    Ok((response.status().unwrap_or(0), std::io::read_to_string(response.body)?))
}

/// Sends one request to the container engine. Returns the connection, which delivers the response.
fn send(method: &str, path: &str, body: &Value) -> std::io::Result<UnixStream> {
    let socket = std::env::var("DOCKER_HOST").unwrap_or_default();
    let socket = socket.strip_prefix("unix://").unwrap_or("/var/run/docker.sock").to_owned();
    let mut stream = UnixStream::connect(socket)?;
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let headers = ["Host: engine", "Content-Type: application/json"];
    http::send(&mut stream, &format!("{method} {path}"), &headers, &body)?;
    Ok(stream)
}

/// Fails the test if no container engine answers.
fn need_engine() {
    let answers = matches!(ask("GET", "/version", &Value::Null), Ok((200, _)));
    assert!(answers, "this test needs a container engine; `cargo xtask test` skips it without one");
}

fn is_podman() -> bool {
    ask("GET", "/version", &Value::Null).unwrap().1["Components"][0]["Name"] == "Podman Engine"
}

/// How long a test waits for an event. The deadline only ends a test that would otherwise hang.
const DEADLINE: Duration = Duration::from_secs(120);

/// Repeats `check` until it succeeds. After [`DEADLINE`], panics with its last error.
#[track_caller]
pub(crate) fn eventually<T, E: std::fmt::Display>(mut check: impl FnMut() -> Result<T, E>) -> T {
    let start = Instant::now();
    loop {
        let attempt = Instant::now();
        match check() {
            Ok(value) => return value,
            Err(why) => assert!(start.elapsed() < DEADLINE, "not within {DEADLINE:?}: {why}"),
        }
        // Pause, so that the nodes get processor time for the change that the test waits for.
        std::thread::sleep(attempt.elapsed().max(Duration::from_millis(20)));
    }
}

/// Waits until `condition` holds.
#[track_caller]
fn wait_for(what: &str, mut condition: impl FnMut() -> bool) {
    eventually(|| condition().then_some(()).ok_or(what));
}

/// Whether limits on speed apply. `cargo xtask test --long` turns them on for a test that runs
/// alone. Only tests in a module named `timing` or `figures` may have such limits.
fn limits_speed() -> bool {
    std::env::var_os("QUORATE_SPEED_LIMITS").is_some_and(|value| value != "off")
}

/// Checks a limit on speed; see [`limits_speed`].
#[track_caller]
pub(crate) fn assert_within(what: &str, seconds: f64, took: Duration) {
    let took = took.as_secs_f64();
    eprintln!("{what}: {took:.2} s of {seconds} s");
    assert!(took < seconds || !limits_speed(), "{what} took {took:.2} s, more than {seconds} s");
}

/// Runs `work`, and checks its duration with [`assert_within`].
#[track_caller]
fn within<T>(what: &str, seconds: f64, work: impl FnOnce() -> T) -> T {
    let start = Instant::now();
    let done = work();
    assert_within(what, seconds, start.elapsed());
    done
}

/// How often a test repeats its steps: `usual`, or the value of `QUORATE_ROUNDS` if that is larger.
fn rounds(usual: u64) -> u64 {
    let said = std::env::var("QUORATE_ROUNDS").ok().and_then(|text| text.parse().ok());
    said.map_or(usual, |said: u64| said.max(usual))
}

#[test]
#[ignore = "needs a container engine"]
fn engine_cluster_is_created_repaired_and_removed() {
    need_engine();
    let demo = Named::new("up");
    let text = demo.expect(0, &["up", "--wait", "60s"]);
    for part in ["network   quorate-", "3 of 3 voters, leader h", "NAME  ROLE", "h3    voter"] {
        assert!(text.contains(part), "{part} is not in\n{text}");
    }
    assert_eq!(demo.expect(0, &["up"]), "unchanged  3 nodes with the same image and options\n");

    let text = demo.expect(0, &["status", "--json"]);
    let status: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(status["healthy"], true);
    let mut check = demo.command(&["schema", "status", "--check"]);
    let mut check = check.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    check.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
    assert!(check.wait_with_output().unwrap().status.success(), "{text} does not match its schema");
    demo.expect(0, &["pause", "h2"]);
    assert!(demo.expect(1, &["status"]).contains("paused"));
    demo.expect(0, &["unpause", "h2"]);

    demo.expect(0, &["kill", "h3"]);
    assert!(demo.expect(0, &["up", "--plan"]).contains("would start container"));
    demo.expect(0, &["up", "--wait", "60s"]);
    let text = demo.expect(5, &["up", "--nodes", "2", "--voters", "3"]);
    assert!(text.contains("it also has h3") && text.contains("--recreate"), "{text}");

    demo.expect(0, &["down"]);
    assert_eq!(demo.left(), Vec::<String>::new());
    assert_eq!(demo.expect(0, &["down"]).trim(), "nothing to remove");
    assert!(demo.expect(4, &["status"]).contains("there is no cluster t-up-"));
}

/// Checks that `cluster shell` forwards the terminal size and the input to the node. The command
/// must exit with the shell's exit code. Without a terminal, the command must fail.
fn shells(demo: &Named) {
    let shell = format!(
        "stty rows 33 cols 101; {} cluster --name {} shell h2",
        env!("CARGO_BIN_EXE_xtask"),
        demo.name
    );
    let mut script = Command::new("script");
    script.args(["-qec", &shell, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut terminal = script.spawn().unwrap();
    terminal.stdin.take().unwrap().write_all(b"hostname; pwd; stty size\nexit 7\n").unwrap();
    let output = terminal.wait_with_output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).replace('\r', "");
    assert_eq!(output.status.code(), Some(7), "{text}");
    assert!(text.contains("\nh2\n/root\n33 101\n"), "{text}");
    let text = demo.expect(2, &["shell", "h2"]);
    assert!(text.contains("a shell needs a terminal. Without one: cargo xtask"), "{text}");
}

/// Checks that `cluster cp` copies files to and from nodes, with various destination folders. A
/// failed copy must be reported as an error.
fn copies(demo: &Named) {
    let folder = tempfile::tempdir().unwrap();
    let here = folder.path().join("a file");
    std::fs::write(&here, "content\n").unwrap();
    let here = here.to_str().unwrap();
    demo.expect(0, &["cp", here, "all:/srv/new/x"]);
    assert_eq!(demo.expect(0, &["exec", "h2", "--", "cat /srv/new/x"]), "content\n");
    let back = folder.path().join("back");
    demo.expect(0, &["cp", "h1:/srv/new/x", back.to_str().unwrap()]);
    assert_eq!(std::fs::read_to_string(&back).unwrap(), "content\n");
    demo.expect(0, &["cp", here, "h2,h1:/srv"]);
    demo.expect(2, &["cp", "h1,h2:/srv/new/x", here]);
    assert_eq!(demo.expect(0, &["exec", "h1", "--", "cat", "/srv/a file"]), "content\n");
    let below = folder.path().join("below");
    std::fs::create_dir(&below).unwrap();
    let mut copy = demo.command(&["cp", "h1:/srv/new/x", "../beside"]);
    assert!(copy.current_dir(below).status().unwrap().success());
    assert_eq!(std::fs::read(folder.path().join("beside")).unwrap(), b"content\n");
    demo.expect(0, &["exec", "h1", "--", "umask 077 && echo secret >/root/token"]);
    demo.expect(0, &["cp", "h1:/root/token", "h2:/srv/"]);
    let copied = demo.expect(0, &["exec", "h2", "--", "stat -c %a /srv/token; cat /srv/token"]);
    assert_eq!(copied, "600\nsecret\n");
    demo.expect(0, &["exec", "h1", "--", "ln -s x /srv/new/link"]);
    let linked = folder.path().join("linked");
    let copy = ["cp", "h1:/srv/new/link", linked.to_str().unwrap()];
    if is_podman() {
        // Podman follows the link inside the node.
        demo.expect(0, &copy);
        assert_eq!(std::fs::read(&linked).unwrap(), b"content\n");
    } else {
        let text = demo.expect(1, &copy);
        assert!(text.contains("is neither a file nor a directory"), "{text}");
    }
    assert!(!linked.is_symlink());
}

#[test]
#[ignore = "needs a container engine"]
fn engine_commands_files_and_logs_reach_the_nodes() {
    need_engine();
    let demo = Named::new("exec");
    let small = ["--memory", "128m", "--cpus", "0.5", "--subnet", "192.168.213.0/24"];
    let mut up = vec!["up", "--nodes", "2", "--voters", "1", "--wait", "60s"];
    up.extend(small);
    let text = demo.expect(0, &up);
    assert!(text.contains("192.168.213.12"), "{text}");
    assert!(demo.expect(0, &up).starts_with("unchanged"), "the second time");
    let text = demo.expect(5, &["up", "--nodes", "2", "--voters", "1"]);
    assert!(text.contains("h1, h2: made with other options"), "{text}");
    shells(&demo);
    assert_eq!(demo.expect(0, &["exec", "h2", "--", "hostname"]), "h2\n");
    demo.expect(0, &["exec", "h2", "--", "mkdir /data"]);
    assert_eq!(demo.expect(0, &["exec", "h1", "--", "echo", "a b", "$HOME"]), "a b $HOME\n");
    assert_eq!(
        demo.expect(7, &["exec", "h1", "--", "echo out; echo err >&2; exit 7"]),
        "out\nerr\n"
    );
    let all = demo.expect(0, &["exec", "--all", "--", "hostname"]);
    assert_eq!(all, "h1 (exit 0)\n  h1\nh2 (exit 0)\n  h2\n");
    let text = demo.expect(4, &["exec", "h9", "--", "true"]);
    assert!(text.contains("has no node h9. It has h1, h2"), "{text}");

    let endless = "sleep 4242 & while true; do sleep 1; done";
    let text = demo.expect(6, &["exec", "h1", "--timeout", "1s", "--", endless]);
    assert!(text.contains("timed out after 1 s"), "{text}");
    let runs = |sleep: &str| {
        let script = format!("ps | grep -v grep | grep 'sleep {sleep}'");
        match demo.run(&["exec", "h1", "--", &script]).status.code() {
            Some(0) => true,
            Some(1) => false,
            other => panic!("{other:?}"),
        }
    };
    assert!(!runs("4242"));
    let mut asked = demo.spawn(&["exec", "h1", "--timeout", "60s", "--", "sleep 4343 | cat"]);
    wait_for("it begins", || runs("4343"));
    kill(Pid::from_raw(asked.id() as i32), Signal::SIGINT).unwrap();
    assert_eq!(asked.wait().unwrap().code(), Some(130));
    assert!(!runs("4343"), "the command outlives its interrupted caller");

    copies(&demo);
    passes_input_and_tails_logs(&demo);
    let capabilities = demo.expect(0, &["exec", "h1", "--", "grep CapEff /proc/1/status"]);
    assert_eq!(capabilities.trim(), "CapEff:\t0000000000000000");
    assert!(demo.expect(0, &["logs", "--node", "h1"]).starts_with("h1 | "));
    demo.expect(0, &["kill", "h2"]);
    let text = demo.expect(8, &["exec", "--all", "--", "hostname"]);
    assert!(
        text.starts_with("h1 (exit 0)\n  h1\n") && text.contains("h2 cannot run the command"),
        "{text}"
    );
    assert!(text.contains("it is not running; run `") && text.contains(" start h2`"), "{text}");
}

fn passes_input_and_tails_logs(demo: &Named) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, vec![0; 1_000_000]).unwrap();
    let printed = |arguments: &[&str]| {
        let done = demo.command(arguments).stdin(file.reopen().unwrap()).output().unwrap();
        String::from_utf8([done.stdout, done.stderr].concat()).unwrap()
    };
    assert_eq!(printed(&["exec", "--stdin", "h1", "--", "wc -c"]), "1000000\n");
    let ignored = printed(&["exec", "h1", "--", "wc -c"]);
    assert!(ignored.starts_with("0\nwarning: standard input was ignored"), "{ignored}");

    assert_eq!(demo.expect(0, &["logs", "h1", "--tail", "1"]).lines().count(), 1);
}

// tier: repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs a container engine"]
fn engine_an_interrupt_at_any_moment_of_up_leaves_nothing() {
    need_engine();
    let demo = Named::new("int");
    // Build the image first, so that the interrupts below arrive while the cluster is being
    // created.
    demo.expect(0, &["up", "--no-wait"]);
    demo.expect(0, &["down"]);
    for delay in delays(rounds(crate::scaled(3, 10)), 2500) {
        let mut up = demo.spawn(&["up"]);
        std::thread::sleep(delay);
        kill(Pid::from_raw(up.id() as i32), Signal::SIGINT).unwrap();
        let status = up.wait().unwrap();
        if status.code() == Some(0) {
            // `up` had already finished.
            demo.expect(0, &["down"]);
        } else {
            // A very early signal kills the program before it has a handler. That is harmless,
            // because nothing has been created yet.
            let early = status.signal() == Some(Signal::SIGINT as i32);
            assert!(early || status.code() == Some(130), "after {delay:?}: {status}");
        }
        assert_eq!(demo.left(), Vec::<String>::new(), "after {delay:?}");
    }
}

// tier: repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs a container engine"]
fn engine_gc_removes_only_leftovers_of_a_killed_up() {
    need_engine();
    let demo = Named::new("kill");
    demo.expect(0, &["up", "--no-wait"]);
    let (_, seen) = ask("GET", "/containers/json", &Value::Null).unwrap();
    let mine = format!("/quorate-{}-h1", demo.name);
    let all = seen.as_array().into_iter().flatten();
    let image = all.filter(|c| c["Names"][0] == mine.as_str()).find_map(|c| c["Image"].as_str());
    let body = serde_json::json!({"Image": image.unwrap(), "Cmd": ["true"]});
    demo.expect(0, &["down"]);
    // Create an unrelated container with a similar name. It must survive every clean-up.
    let other = format!("quorate-{}x-h1", demo.name);
    let path = format!("/containers/create?name={other}");
    assert_eq!(ask("POST", &path, &body).unwrap().0, 201);
    for delay in delays(rounds(crate::scaled(3, 10)), 2500) {
        let mut up = demo.spawn(&["up"]);
        std::thread::sleep(delay);
        up.kill().unwrap();
        let done = up.wait().unwrap().success();
        // Give the container engine time to complete the killed command's last request.
        std::thread::sleep(Duration::from_millis(500));
        demo.expect(0, &[if done { "down" } else { "gc" }]);
        assert_eq!(demo.left(), std::slice::from_ref(&other), "after {delay:?}");
    }
    assert_eq!(ask("DELETE", &format!("/containers/{other}"), &Value::Null).unwrap().0, 204);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_foreign_objects_with_our_name_are_kept() {
    need_engine();
    let demo = Named::new("alien");
    let name = format!("quorate-{}", demo.name);
    let body = serde_json::json!({"Name": name});
    let (status, made) = ask("POST", "/networks/create", &body).unwrap();
    assert_eq!(status, 201);
    let text = demo.expect(5, &["up", "--no-wait"]);
    let wanted = format!(
        "error: network {name} exists, but does not belong to this cluster. Remove it, or choose \
         another --name."
    );
    assert_eq!(text.lines().last(), Some(wanted.as_str()));
    assert_eq!(demo.left(), [name]);
    let id = made["Id"].as_str().unwrap();
    assert_eq!(ask("DELETE", &format!("/networks/{id}"), &Value::Null).unwrap().0, 204);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_only_a_missing_node_is_created_again() {
    need_engine();
    let demo = Named::new("hand");
    demo.expect(0, &["up", "--wait", "60s"]);
    let started = |node: &str| {
        let path = format!("/containers/quorate-{}-{node}/json", demo.name);
        let (_, seen) = ask("GET", &path, &Value::Null).unwrap();
        (seen["Id"].clone(), seen["State"]["StartedAt"].clone())
    };
    let before = ["h1", "h2", "h3"].map(started);
    let path = format!("/containers/quorate-{}-h2?force=1", demo.name);
    assert_eq!(ask("DELETE", &path, &Value::Null).unwrap().0, 204);
    let plan = demo.expect(0, &["up", "--plan"]);
    assert_eq!(plan.lines().count(), 1, "{plan}");
    // Use `--no-wait`, because h2 takes long to become ready. The cluster must first declare h2's
    // old etcd member dead, and can only then replace that member.
    demo.expect(0, &["up", "--no-wait"]);
    let after = ["h1", "h2", "h3"].map(started);
    assert_eq!((&after[0], &after[2]), (&before[0], &before[2]));
    assert_ne!(after[1].0, before[1].0);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_only_one_command_creates_a_cluster() {
    need_engine();
    let demo = Named::new("twice");
    let mut first = demo.spawn(&["up", "--wait", "60s"]);
    // Wait until the first command has created a container, network or volume. By then, that
    // command holds the lock.
    wait_for("the first command creates something", || !demo.left().is_empty());
    let text = demo.expect(5, &["up"]);
    let wanted = [
        format!(
            "error: another xtask (pid {}) has been working on cluster {}",
            first.id(),
            demo.name
        ),
        " s. Wait, or use another --name.\n".to_owned(),
    ];
    let between = text.strip_circumfix(&wanted[0], &wanted[1]);
    let seconds = between.and_then(|text| text.strip_prefix(" for "));
    assert!(seconds.is_some_and(|seconds| seconds.parse::<u8>().is_ok()), "{text}");
    assert!(first.wait().unwrap().success());
    demo.expect(0, &["status"]);
    let networks =
        demo.left().iter().filter(|name| **name == format!("quorate-{}", demo.name)).count();
    assert_eq!(networks, 1);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_clusters_created_at_once_get_different_addresses() {
    need_engine();
    let (one, two) = (Named::new("side"), Named::new("side2"));
    let ups = [&one, &two].map(|named| named.spawn(&["up", "--nodes", "1", "--wait", "60s"]));
    // Wait for both commands before checking either. A cluster cannot be removed while `up` runs.
    let ended = ups.map(|mut up| up.wait().unwrap());
    assert!(ended.iter().all(|status| status.success()), "{ended:?}");
    let places = [&one, &two].map(|named| {
        let text = named.expect(0, &["status", "--json"]);
        let status: Value = serde_json::from_str(&text).unwrap();
        let place = |key: &str| status["nodes"][0][key].as_str().unwrap().to_owned();
        (place("address"), place("client"))
    });
    assert_ne!(places[0].0, places[1].0);
    assert_ne!(places[0].1, places[1].1);
}

#[test]
fn without_an_engine_every_verb_says_so() {
    slowest_verb_without_an_engine();
}

/// Checks the error of each verb, and returns the duration of the slowest.
fn slowest_verb_without_an_engine() -> Duration {
    let mut slowest = Duration::ZERO;
    let verbs: [&[&str]; 24] = [
        &["ls"],
        &["up", "--engine", "docker"],
        &["down"],
        &["down", "--all"],
        &["status"],
        &["logs"],
        &["exec", "h1", "--", "true"],
        &["cp", "h1:/x", "x"],
        &["kill", "h1"],
        &["stop", "h1"],
        &["start", "h1"],
        &["restart", "h1"],
        &["pause", "h1"],
        &["unpause", "h1"],
        &["node", "add"],
        &["node", "rm", "h1"],
        &["partition", "h1"],
        &["isolate", "h1"],
        &["loss", "h1", "--pct", "1"],
        &["delay", "h1", "--ms", "1"],
        &["rate", "h1", "--kbit", "64"],
        &["heal"],
        &["faults"],
        &["gc"],
    ];
    for verb in verbs {
        let start = Instant::now();
        let output = Command::new(env!("CARGO_BIN_EXE_xtask"))
            .arg("cluster")
            .args(verb)
            .env("DOCKER_HOST", "unix:///nowhere/engine.sock")
            .env("QUORATE_LOCAL", "/nowhere/either")
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(3), "{verb:?} {output:?}");
        assert_eq!(
            String::from_utf8_lossy(&output.stderr),
            "error: no container engine answered at unix:///nowhere/engine.sock \
             (no socket at /nowhere/engine.sock). \
             Start Docker, or set DOCKER_HOST. Details: cargo xtask doctor\n",
            "{verb:?}"
        );
        slowest = slowest.max(start.elapsed());
    }
    slowest
}

#[test]
fn closed_output_does_not_stop_commands() {
    for arguments in [&["doctor", "--help"][..], &["cluster", "schema"], &["doctor"]] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_xtask"));
        command.args(arguments).env("DOCKER_HOST", "unix:///nowhere/engine.sock");
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        drop(child.stdout.take());
        let output = child.wait_with_output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!said.contains("panicked") && !said.contains("pipe"), "{arguments:?} {said}");
        assert_ne!(output.status.code(), Some(101), "{arguments:?}");
    }
}

/// Returns `count` random delays. They differ in each run, so that repeated runs test many
/// different timings.
fn delays(count: u64, most: u64) -> Vec<Duration> {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    let mut dice = Dice::new(now.subsec_nanos().into());
    (0..count).map(|n| Duration::from_millis(n * most / count + dice.below(most / count))).collect()
}

mod timing {
    use super::*;

    // tier: long
    #[test]
    #[ignore = "slow"]
    fn without_an_engine_every_verb_says_so_at_once() {
        let slowest = slowest_verb_without_an_engine();
        assert_within("the slowest command", 1.0, slowest);
    }

    // tier: long
    #[test]
    #[ignore = "needs a container engine"]
    fn engine_up_with_nothing_to_do_ends_within_a_second() {
        need_engine();
        let demo = Named::new("idle");
        let mut first = demo.spawn(&["up", "--wait", "60s"]);
        wait_for("the first command creates something", || !demo.left().is_empty());
        within("a locked cluster", 1.0, || demo.expect(5, &["up"]));
        assert!(first.wait().unwrap().success());
        within("an unchanged cluster", 1.0, || demo.expect(0, &["up"]));
    }
}
