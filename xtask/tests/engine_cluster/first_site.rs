//! Runs the commands of the README's first screen, as a newcomer types them.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::{Named, eventually, need_engine};

/// The blocks in this language, of those with which the README begins.
fn blocks(language: &str) -> Vec<String> {
    let readme = std::fs::read_to_string(lab::paths::root().join("README.md")).unwrap();
    let (beginning, _) = readme.split_once("## Your own site").unwrap();
    let start = format!("{language}\n");
    let blocks = beginning.split("```").filter_map(|block| block.strip_prefix(&start));
    blocks.map(str::to_owned).collect()
}

fn commands() -> Vec<String> {
    blocks("console").concat().lines().map(str::to_owned).collect()
}

/// Asserts that `examples run etcd1` has told its story, with the lines that the README quotes.
fn assert_tells_the_example(output: &[u8]) {
    let output = String::from_utf8_lossy(output);
    let [_, story, counts] = &blocks("text")[..] else { panic!("the README has other outputs") };
    // Only the time differs between runs.
    let (counts, _time) = counts.split_once(" in ").unwrap();
    for line in story.lines().chain([counts, "Why the original failed", "graph: etcd1a"]) {
        assert!(output.contains(line), "{line} in {output}");
    }
    assert!(!output.contains("/tmp/mgmtC/fA"), "a hidden step is shown: {output}");
}

fn fetch(link: &str) -> Result<String, ureq::Error> {
    let client: ureq::Agent = ureq::Agent::config_builder().proxy(None).build().into();
    client.get(link).call()?.body_mut().read_to_string()
}

/// Waits until the collected page has this greeting of exactly these hosts.
#[track_caller]
pub(super) fn await_page(link: &str, hosts: &[&str], greeting: &str) {
    let wanted = Vec::from_iter(hosts.iter().map(|host| format!("<p>{greeting} from {host}</p>")));
    eventually(|| {
        let page = fetch(link).map_err(|why| why.to_string())?;
        let entries = Vec::from_iter(page.lines().filter(|line| line.starts_with("<p>")));
        if entries == wanted { Ok(()) } else { Err(format!("{wanted:?} in {page}")) }
    });
}

/// Starts a command that serves a page, fetches the page, and presses Ctrl-C.
fn assert_serves_a_page(mut command: Command) {
    let mut server = command.arg("--no-open").stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(server.stdout.take().unwrap()).lines();
    let first = lines.next().unwrap().unwrap();
    let page = fetch(first.strip_prefix("page      ").unwrap());

    kill(Pid::from_raw(server.id().cast_signed()), Signal::SIGINT).unwrap();
    assert_eq!(server.wait().unwrap().code(), Some(0));
    assert!(page.unwrap().starts_with("<!doctype html>"));
}

/// Runs the README's commands for `cluster`. Returns the link to the page.
fn follow_readme(demo: &Named) -> String {
    let mut link = String::new();
    let mut verbs = Vec::new();
    for line in commands() {
        let Some(rest) = line.strip_prefix("cargo xtask cluster ") else { continue };
        let words = shlex::split(rest).unwrap();
        let words = Vec::from_iter(words.iter().map(String::as_str));
        verbs.push(words[0].to_owned());
        if words[0] == "view" {
            assert_serves_a_page(demo.command(&words));
            continue;
        }

        let done = demo.command(&words).current_dir(lab::paths::root()).output().unwrap();
        assert!(done.status.success(), "{line}: {done:?}");
        let text = String::from_utf8(done.stdout).unwrap();
        match words[0] {
            "up" => assert!(text.contains(" deploy examples/hello/site\nwatch "), "{text}"),
            "deploy" => {
                // Only the link differs between machines.
                let shown = &blocks("text")[0];
                let (start, _) = shown.split_once("http://").unwrap();
                let (_, rest) = text.split_once(start).unwrap_or_else(|| panic!("{text}"));
                link = rest.trim().to_owned();
                await_page(&link, &["h1", "h2", "h3"], "Hello");
                let log = demo.expect(0, &["logs"]);
                assert!(!log.contains("stopping") && !text.contains("restarted"), "{log}");
            }
            "node" | "start" => await_page(&link, &["h1", "h2", "h3", "h4"], "Hello"),
            "kill" => await_page(&link, &["h1", "h2", "h3"], "Hello"),
            _ => assert!(fetch(&link).is_err(), "the page outlives its cluster"),
        }
    }
    assert_eq!(verbs, ["up", "deploy", "node", "kill", "start", "view", "down"]);
    link
}

/// The command of a line at the README's beginning.
fn readme_command(words: &str) -> Command {
    let line = format!("cargo xtask {words} ");
    assert!(commands().iter().any(|shown| shown.starts_with(&line)), "{line}");
    let mut command = Command::new(env!("CARGO_BIN_EXE_xtask"));
    command.args(words.split(' '));
    command
}

/// The book's check does not run the introduction's `sh` blocks.
#[test]
fn introduction_has_only_commands_of_the_readme() {
    let readme = include_str!("../../../README.md");
    let page = include_str!("../../../book/src/introduction.md");
    let blocks = page.split("```").filter_map(|block| block.strip_prefix("sh\n"));
    let commands: Vec<&str> = blocks.flat_map(str::lines).collect();

    assert_ne!(commands.len(), 0);
    for command in commands {
        assert!(readme.contains(command), "{command}");
    }
}

/// `cargo xtask test` cannot run inside itself. The book's check runs `etcd1` for every change.
// tier: repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs a container engine"]
fn engine_first_screen_of_the_readme_works() {
    need_engine();
    follow_readme(&Named::new("readme"));
    assert_serves_a_page(readme_command("tour"));

    let mut example = readme_command("examples run etcd1");
    let is_long = crate::scaled(0, 1) == 1;
    if !is_long {
        example.arg("--list");
    }
    for _ in 0..2 {
        let done = example.output().unwrap();
        assert!(done.status.success(), "{done:?}");
        assert!(!format!("{done:?}").contains("unchanged"), "{done:?}");
        if is_long {
            assert_tells_the_example(&done.stdout);
        }
    }
}

// tier: long
#[test]
#[ignore = "needs etcd"]
fn first_site_of_plain_processes_listens_only_on_loopback() {
    let link = follow_readme(&Named::local("t-readme"));
    assert!(link.starts_with("http://127."), "{link}");
}

// tier: long
#[test]
#[ignore = "needs etcd"]
fn example_of_the_readme_runs_without_a_container_engine() {
    let mut example = readme_command("examples run etcd1");
    let done = example.env("DOCKER_HOST", "unix:///nonexistent.sock").output().unwrap();

    assert!(done.status.success(), "{done:?}");
    assert_tells_the_example(&done.stdout);
    assert!(String::from_utf8_lossy(&done.stderr).contains("the nodes are plain processes"));
}

#[test]
#[ignore = "needs etcd"]
fn own_graph_file_takes_precedence_over_deploys() {
    const GRAPH: &str = "/etc/quorate/site.yaml";
    let demo = Named::local("t-source");
    let graph = |name: &str| {
        let file = demo.folder().join(format!("{name}.yaml"));
        std::fs::write(&file, format!("graph: {name}\n")).unwrap();
        file.to_str().unwrap().to_owned()
    };
    let (own, deployed) = (graph("own"), graph("deployed"));
    let runs = |host: &str, name: &str| {
        demo.until(&["exec", host, "--", &format!("quorate status | grep '^graph *{name} '")]);
    };
    let advice = |host: &str| format!("exec {host} -- rm {GRAPH}`, and then `cargo xtask");

    demo.expect(0, &["up", "--nodes", "2", "--voters", "1", "--wait", "120s"]);
    let text = demo.expect(0, &["cp", &own, &format!("h2:{GRAPH}")]);
    assert!(!text.contains("restarted"), "{text}");
    let text = demo.expect(0, &["deploy", &deployed]);
    assert!(!text.contains("restarted") && text.contains(&advice("h2")), "{text}");
    runs("h1", "deployed");
    runs("h2", "own");

    let text = demo.expect(0, &["cp", &own, &format!("h1:{GRAPH}")]);
    assert!(text.contains(&advice("h1")), "{text}");
    runs("h1", "own");
    assert!(demo.expect(1, &["deploy", &deployed]).contains(&advice("h1,h2")));

    demo.expect(0, &["exec", "h1,h2", "--", "rm", GRAPH]);
    demo.expect(0, &["deploy", &deployed]);
    demo.expect(0, &["node", "add", "h3", "--wait", "120s"]);
    for host in ["h1", "h2", "h3"] {
        runs(host, "deployed");
    }
}

#[test]
#[ignore = "needs etcd"]
fn cluster_grows_and_its_commands_name_the_faults() {
    let demo = Named::local("t-grow");
    let site = lab::paths::root().join(lab::project::FIRST_SITE);
    let text = demo.expect(0, &["up", "--nodes", "1", "--deploy", site.to_str().unwrap()]);
    let link = text.lines().find_map(|line| line.strip_prefix("open      ")).expect(&text);

    demo.expect(0, &["up", "--nodes", "3", "--wait", "120s"]);
    await_page(link, &["h1", "h2", "h3"], "Hello");
    assert!(demo.expect(0, &["exec", "h1", "--", "quorate cluster status"]).contains("3 of 3 up"));
    assert!(demo.expect(0, &["up", "--nodes", "3"]).contains("unchanged"));

    // A server that listened on all addresses would answer here too.
    let port = link.trim_end_matches('/').rsplit(':').next().unwrap();
    assert!(fetch(&format!("http://127.0.0.1:{port}/")).is_err(), "{link}");

    demo.expect(0, &["exec", "h1", "--", "quorate cluster size 1"]);
    assert!(demo.expect(0, &["up", "--nodes", "3", "--json"]).contains(r#""changed":true"#));

    demo.expect(0, &["stop", "h3"]);
    assert!(demo.expect(1, &["status"]).contains(" start h3\n"));
    let own = demo.folder().join("own.yaml");
    std::fs::write(&own, "language: 3\ngraph: mine\n").unwrap();
    let text = demo.expect(0, &["deploy", own.to_str().unwrap()]);
    assert!(text.contains(" start h3\n") && !text.contains("http://"), "{text}");
    assert!(fetch(link).is_err(), "the page outlives its site");
}
