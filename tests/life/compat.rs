//! Checks that the current version is compatible with the state, output and library interface of a
//! released version.
//!
//! The archives in `tests/compat` were made with etcd 3.4.23, and with quorate at the commit in
//! their name. Each comes from the host `compat`, the only voter of its cluster. It holds that
//! host's state (`state/`), its graph (`site.yaml`) or newest deploy (`site/`), and command output
//! (`out/`).

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use nix::sys::signal::Signal;
use serde_json::Value;
use sha2::{Digest, Sha256};
use support::etcd::etcd;
use support::host::Trace;
use support::{Agent, PROGRAM, Said, Site, StatusExt};

/// The client and peer URLs for the agent under test. They must match the URLs in the archived
/// state directories.
const ADDRESSES: [&str; 4] =
    ["--client-urls", "http://127.77.0.1:23790", "--server-urls", "http://127.77.0.1:23800"];
/// The directory in which the archived graphs manage files.
const FILES: &str = "/tmp/quorate-compat";
/// The first released version.
const FIRST: &str = "1ad41e5.tar.gz";
/// The first version that stores deploys.
const WITH_DEPLOYS: &str = "050f5e2.tar.xz";
/// The first version that stores sites, secrets, events and copies.
const WITH_SITES: &str = "4c59ce8.tar.xz";
/// The first version with a ledger. Its archive also has the managed files (`files/`).
const WITH_LEDGER: &str = "bb5c221.tar.xz";
/// The last version that saved its collected exports as one object. Its archive also has a client.
const WITH_CLIENT: &str = "847d61e.tar.xz";
/// The first version that unpacks an `archive`. It has a client too.
const WITH_ARCHIVE: &str = "ea7bfaa.tar.xz";
/// The first version with probes' verdicts, and with `once` in an archive. It has a client too.
const WITH_PROBE: &str = "2e079b1.tar.xz";
/// The first version that keeps a record of each service with a lock. It has a client too.
const WITH_SERVICE: &str = "d5265ac.tar.xz";
/// Version 0.9, whose ledger has the digest of its graph. It has a service and a client too.
const WITH_SETTLED_LEDGER: &str = "b3ead81.tar.xz";
/// Version 0.10, whose deploys have the generation 2. It has a service and a client too.
const OF_GENERATION_2: &str = "40e1b4f.tar.xz";

fn unpack(archive: &str) -> Site {
    let site = Site::new();
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xf", &format!("tests/compat/{archive}"), "-C"]);
    assert!(tar.arg(site.folder()).status().expect("tar").success(), "{archive} unpacks");
    site
}

/// Whether the program `xz`, which `tar` needs for the newer archives, is installed.
fn has_xz() -> bool {
    Command::new("xz").arg("--version").output().is_ok()
}

/// Unpacks an archive, and puts its managed files in place. Keep the lock while they are in use.
fn install(archive: &str) -> (Site, File) {
    let lock = File::create("/tmp/quorate-compat.lock").expect("a lock file");
    lock.lock().expect("a lock");
    fs::remove_dir_all(FILES).ok();
    let site = unpack(archive);
    if site.path("files").exists() {
        let mut copy = Command::new("cp");
        assert!(copy.arg("-a").arg(site.path("files")).arg(FILES).status().expect("cp").success());
    }
    (site, lock)
}

/// An agent that runs on an archived state directory.
struct Sample {
    agent: Agent,
    site: Site,
    /// All samples use the same addresses and files, so only one can run at a time.
    _lock: File,
}

impl Sample {
    /// Starts the agent with this graph, and waits until it has converged.
    fn start(archive: &str, graph: &[&str]) -> Sample {
        let (site, lock) = install(archive);
        let mut command = support::PROGRAM.command();
        command.args(["run", "--hostname", "compat", "--prefix"]).arg(site.state()).args(ADDRESSES);
        command.args(graph.iter().map(|word| site.fill(word))).env("QUORATE_ETCD", etcd());
        let agent = site.spawn(command);
        let stored = site.read("out/status.json").expect("a stored status");
        let collected = serde_json::from_str::<Value>(&stored).expect("JSON")["collected"].take();
        agent.until(|now| now.converged && collected == now.collected && now.has_quorum());
        Sample { agent, site, _lock: lock }
    }

    /// Runs a command, and checks that it prints all JSON keys of the stored answer `name`. Returns
    /// the stored answer and the new one.
    fn answers(&self, name: &str, words: &[&str]) -> (Value, Value) {
        let old = self.site.read(&format!("out/{name}.json")).expect("a stored answer");
        let old: Value = serde_json::from_str(&old).expect("JSON");
        let new = self.site.ask(words).exits(0).json();
        let mut wrong = Vec::new();
        missing(name, &old, &new, &mut wrong);
        assert!(wrong.is_empty(), "missing in what is printed now: {wrong:#?}");
        (old, new)
    }

    /// Checks the answers that all samples have, and the managed files.
    fn is_whole(&self) {
        self.answers("status", &["status", "--json"]);
        let (old, new) = self.answers("exports", &["exports", "list", "--json"]);
        assert_eq!(new["exports"], old["exports"], "the exports are those that were stored");
        let (old, new) = self.answers("cluster-status", &["cluster", "status", "--json"]);
        assert_eq!(new["cluster"]["uuid"], old["cluster"]["uuid"], "the cluster is the same");
        assert_eq!(new["instance"], old["instance"], "the agent is the same");
        // The managed files must be unchanged. One contains a generated password, which must not be
        // generated again.
        let sums = self.site.read("out/files.sha256").expect("stored sums");
        for line in sums.lines() {
            let (sum, name) = line.split_once("  ").expect("a sum and a name");
            let bytes = fs::read(Path::new(FILES).join(name)).expect(name);
            let found = hex::encode(Sha256::digest(bytes));
            assert_eq!(found, sum, "{name}");
        }
    }

    fn explains(&self) {
        self.answers("cluster-explain", &["cluster", "explain", "--json"]);
        self.answers("explain", &["collect", "explain", "--json"]);
    }

    fn stop(mut self) {
        assert_eq!(self.agent.stop(Signal::SIGTERM), 0, "{}", self.agent.log());
        fs::remove_dir_all(FILES).expect("the files of this test");
    }
}

// tier: quick
#[test]
#[ignore = "needs etcd"]
fn state_of_released_version_opens() {
    let sample = Sample::start(FIRST, &["yaml", "DIR/site.yaml"]);
    sample.is_whole();
    sample.explains();
    sample.answers("graph", &["graph", "--json"]);
    sample.site.ask(&["cluster", "snapshot", "list"]).says("20261221T232301Z-1797895381-asked");
    sample.stop();
}

/// The store has three deploys. The third is rolled back, and `site/` is the second.
// tier: quick
#[test]
#[ignore = "needs etcd, needs xz"]
fn deploys_of_released_version_open() {
    if !has_xz() {
        return support::skip("some tests need xz");
    }
    let sample = Sample::start(WITH_DEPLOYS, &["empty"]);
    let Sample { agent, site, .. } = &sample;
    agent.until(|status| status.deploy_id() == Some(2) && status.cluster_converged == Some(true));
    sample.is_whole();
    sample.explains();
    sample.answers("hosts", &["host", "list", "--json"]);
    let (old, new) = sample.answers("deploy-status", &["deploy", "status", "--json"]);
    assert_eq!(new["newest"], old["newest"]);

    let [directory, copy] = ["DIR/site", "DIR/copy"].map(|path| site.fill(path));
    site.ask(&["deploy", "get", "2", &copy]).exits(0);
    assert_eq!(Trace::of(Path::new(&copy)).contents(), Trace::of(Path::new(&directory)).contents());
    site.ask(&["deploy", &directory]).exits(0);
    let (old, new) = sample.answers("deploy-list", &["deploy", "list", "--json"]);
    assert_eq!(new["deploys"], old["deploys"], "the same directory is not stored again");

    fs::write(site.path("copy/files/motd"), "four\n").expect("an edit");
    sample.answers("deploy-plan", &["plan", &copy, "--json"]);
    site.ask(&["deploy", "rollback"]).exits(0);
    assert_eq!(agent.status().deploy_id(), Some(1));
    assert_eq!(fs::read_to_string(Path::new(FILES).join("motd")).expect("a file"), "one\n");
    sample.stop();
}

/// The store has two deploys of a site with a role, templates and a secret. The agent has repaired
/// a hand edit, and kept a copy of it.
// tier: quick
#[test]
#[ignore = "needs etcd, needs xz"]
fn site_events_and_copies_of_released_version_open() {
    if !has_xz() {
        return support::skip("some tests need xz");
    }
    let sample = Sample::start(WITH_SITES, &["empty"]);
    let Sample { agent, site, .. } = &sample;
    agent.until(|status| status.deploy_id() == Some(2) && status.cluster_converged == Some(true));
    sample.is_whole();
    sample.answers("hosts", &["host", "list", "--json"]);
    sample.answers("status-on", &["status", "--on", "all", "--json"]);
    sample.answers("deploy-status", &["deploy", "status", "--json"]);
    let (old, new) = sample.answers("deploy-list", &["deploy", "list", "--json"]);
    assert_eq!(new["deploys"], old["deploys"]);
    let (old, new) = sample.answers("copy", &["copy", "1", "--json"]);
    assert_eq!(new, old);

    let parse = |text: String| -> Vec<Value> {
        text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    };
    let old = parse(site.read("out/events.jsonl").expect("stored events"));
    assert!(old.iter().any(|event| event["cause"] == "drift" && event["copy"] == 1));
    assert_eq!(parse(site.ask(&["events", "--json"]).exits(0).out)[..old.len()], old);
    sample.stop();
}

/// The site has mcl, and a command, a setting and a replaced file that the ledger can undo.
#[test]
#[ignore = "needs etcd, needs xz"]
fn ledger_of_released_version_opens_and_undoes() {
    if !has_xz() {
        return support::skip("some tests need xz");
    }
    open_and_undo(WITH_LEDGER).stop();
}

/// The archive has created one file, and replaced another.
#[test]
#[ignore = "needs etcd, needs xz"]
fn unpacked_archive_of_released_version_opens_and_undoes() {
    if !has_xz() {
        return support::skip("some tests need xz");
    }
    let sample = open_and_undo(WITH_ARCHIVE);
    let app = Path::new(FILES).join("app");
    assert!(!app.join("bin/run").exists());
    assert_eq!(fs::read_to_string(app.join("notes")).expect("a file").trim_end(), "mine");
    sample.stop();
}

/// The export follows a probe, and the application has written to a path in `once`.
#[test]
#[ignore = "needs etcd, needs xz"]
fn archive_with_once_of_released_version_keeps_its_data() {
    if !has_xz() {
        return support::skip("some tests need xz");
    }
    let sample = open_and_undo(WITH_PROBE);
    let data = fs::read_to_string(Path::new(FILES).join("app/data")).expect("a file");
    assert_eq!(data.trim_end(), "orders");
    sample.stop();
}

/// Each restart of the service appends its release to `restarts`.
#[test]
#[ignore = "needs etcd, needs xz"]
fn service_of_released_version_restarts_only_for_a_change() {
    if !has_xz() {
        return support::skip("some tests need xz");
    }
    restart_only_for_a_rollback(WITH_SERVICE);
    restart_only_for_a_rollback(WITH_SETTLED_LEDGER);
    restart_only_for_a_rollback(OF_GENERATION_2);
}

#[test]
#[ignore = "needs etcd, needs xz"]
fn settled_ledger_of_released_version_opens_and_undoes() {
    if !has_xz() {
        return support::skip("some tests need xz");
    }
    open_and_undo(WITH_SETTLED_LEDGER).stop();
    open_and_undo(OF_GENERATION_2).stop();
}

fn restart_only_for_a_rollback(archive: &str) {
    let sample = Sample::start(archive, &["empty"]);
    let Sample { agent, site, .. } = &sample;
    agent.until(|status| status.deploy_id() == Some(2) && status.cluster_converged == Some(true));
    sample.is_whole();
    sample.answers("lock-list", &["lock", "list", "--json"]);
    let restarts = || fs::read_to_string(Path::new(FILES).join("restarts")).expect("a file");
    assert_eq!(restarts(), "one\ntwo\n");

    site.ask(&["deploy", "rollback"]).exits(0);
    assert_eq!(restarts(), "one\ntwo\none\n");
    sample.stop();
}

/// Checks a sample with a ledger, and deploys its site without the resources that can be undone.
fn open_and_undo(archive: &str) -> Sample {
    let sample = Sample::start(archive, &["empty"]);
    let Sample { agent, site, .. } = &sample;
    agent.until(|status| status.deploy_id() == Some(2) && status.cluster_converged == Some(true));
    sample.is_whole();
    sample.answers("hosts", &["host", "list", "--json"]);
    sample.answers("status-on", &["status", "--on", "compat", "--json"]);
    sample.answers("deploy-status", &["deploy", "status", "--json"]);
    let (old, new) = sample.answers("deploy-list", &["deploy", "list", "--json"]);
    assert_eq!(new["deploys"], old["deploys"]);

    let text = site.read("site/site.yaml").expect("the site");
    let leaves = |line: &str| {
        ["  archive:", "  exec: [", "{name: mark,", "  setting:", "/replaced,"]
            .iter()
            .any(|it| line.contains(it))
    };
    let lines: Vec<&str> = text.lines().filter(|line| !leaves(line)).collect();
    // A new deploy must say whether the output of a command is private.
    let text = lines.join("\n").replace("from-a-command}", "from-a-command, private: false}");
    site.write("site/site.yaml", &text);
    site.ask(&["deploy", &site.fill("DIR/site"), "--confirm", "all"]).exits(0);
    let file = |name| fs::read_to_string(Path::new(FILES).join(name)).ok();
    assert_eq!(file("mark"), None);
    assert!(file("app.ini").expect("a file").contains("port = 1\n"));
    assert_eq!(file("replaced").expect("a file").trim_end(), "original");
    sample
}

#[test]
#[ignore = "needs etcd, needs xz"]
fn voter_of_version_with_client_opens() {
    if !has_xz() {
        return support::skip("some tests need xz");
    }
    let sample = Sample::start(WITH_CLIENT, &["empty"]);
    sample.agent.until(|now| now.deploy_id() == Some(2) && now.converged);
    sample.is_whole();
    let (old, new) = sample.answers("deploy-list", &["deploy", "list", "--json"]);
    assert_eq!(new["deploys"], old["deploys"]);
    sample.stop();
}

// tier: full
#[test]
#[ignore = "needs xz"]
fn saved_exports_of_released_client_open_without_the_store() {
    if !has_xz() {
        return support::skip("some tests need xz");
    }
    write_list_from_saved_exports(WITH_CLIENT);
    write_list_from_saved_exports(WITH_ARCHIVE);
    write_list_from_saved_exports(WITH_PROBE);
    write_list_from_saved_exports(WITH_SERVICE);
    write_list_from_saved_exports(WITH_SETTLED_LEDGER);
    write_list_from_saved_exports(OF_GENERATION_2);
}

fn write_list_from_saved_exports(archive: &str) {
    let (site, _lock) = install(archive);
    let list = Path::new(FILES).join("list");
    let wanted = fs::read_to_string(&list).expect("the stored list");
    fs::remove_file(&list).expect("the stored list");
    let mut command = support::PROGRAM.command();
    command.args(["run", "--hostname", "client", "--no-server", "--seeds", ADDRESSES[1]]);
    command.arg("--prefix").arg(site.path("client")).arg("yaml").arg(site.path("client.yaml"));
    let agent = Agent::spawn(command, site.path("client"), site.path("client.log"));
    support::wait_with(
        || agent.log(),
        || fs::read_to_string(&list).ok().filter(|it| *it == wanted),
    );
    drop(agent);
    fs::remove_dir_all(FILES).expect("the files of this test");
}

/// Collects the JSON keys that are in the old output but not in the new output. In lists, only the
/// first element is compared.
fn missing(at: &str, old: &Value, new: &Value, wrong: &mut Vec<String>) {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            for (key, value) in old {
                // These facts depend on the network of the machine that runs the test.
                let is_of_network = at.ends_with(".facts.addresses")
                    || (at.ends_with(".facts") && ["ip", "ip6"].contains(&key.as_str()));
                match new.get(key) {
                    None if is_of_network => {}
                    Some(now) => missing(&format!("{at}.{key}"), value, now, wrong),
                    None => wrong.push(format!("{at}.{key}")),
                }
            }
        }
        (Value::Array(old), Value::Array(new)) => {
            // A sample's client may have joined after the output was stored.
            let is_same_host =
                |it: &&Value| old.first().is_some_and(|old| old["host"] == it["host"]);
            let counterpart = new.iter().find(is_same_host).or(new.first());
            if let (Some(old), Some(new)) = (old.first(), counterpart) {
                missing(&format!("{at}[0]"), old, new, wrong);
            }
        }
        _ => {}
    }
}

#[test]
#[ignore = "needs xz"]
fn released_flags_parse_and_keep_their_meaning() {
    if !has_xz() {
        return support::skip("some tests need xz");
    }
    let help = unpack(OF_GENERATION_2).read("out/help.txt").expect("the stored help");
    let mut commands = BTreeMap::new();
    for section in help.split("## quorate").skip(1) {
        let (command, text) = section.split_once('\n').expect("a heading");
        commands.insert(command.trim(), flags_in(text));
    }
    assert!(commands.len() > 40, "{}", commands.len());

    for (command, flags) in commands {
        // The program reads each flag and its value before it gets to --help.
        let mut words: Vec<String> = command.split_whitespace().map(str::to_owned).collect();
        words.extend(flags.iter().map(|(flag, entry)| with_sample_value(flag, entry)));
        let said = Said::run(PROGRAM.command().args(words).arg("--help")).exits(0);
        assert_eq!(said.err, "", "quorate {command} warns");

        let now = flags_in(&said.out);
        for (flag, old) in &flags {
            let new = now.get(flag).unwrap_or_else(|| panic!("quorate {command} lacks {flag}"));
            assert_same_meaning(old, new);
        }
    }
}

/// Each flag of a help text, with its whole entry on one line.
fn flags_in(help: &str) -> BTreeMap<String, String> {
    let mut entries: Vec<Vec<&str>> = vec![Vec::new()];
    for line in help.lines().take_while(|line| *line != "Examples:") {
        if line.starts_with("  -") || line.starts_with("      --") {
            entries.push(Vec::new());
        }
        entries.last_mut().expect("an entry").extend(line.split_whitespace());
    }

    let named = |words: &Vec<&str>| {
        let flag = words.iter().find(|word| word.starts_with("--"))?;
        let prints_and_exits = ["-h,", "-V,"].contains(&words[0]);
        (!prints_and_exits).then(|| ((*flag).to_owned(), words.join(" ")))
    };
    entries[1..].iter().filter_map(named).collect()
}

fn between<'a>(entry: &'a str, start: &str, end: char) -> Option<&'a str> {
    entry.split_once(start)?.1.split(end).next()
}

fn with_sample_value(flag: &str, entry: &str) -> String {
    let value = match between(entry, &format!("{flag} <"), '>') {
        None => return flag.to_owned(),
        Some("DURATION") if flag == "--ttl" => "1d",
        Some("IP" | "ADDR" | "ADDRESS") => "127.0.0.1",
        Some("ID") => "5151000000aa",
        Some("KEY=VALUE" | "NAME=FILE") => "a=b",
        Some("FORMAT") => "text",
        Some("WHAT") => "stay",
        Some("FILES") => "graph",
        Some(_) => "5",
    };
    format!("{flag}={value}")
}

/// Compares the short form, the alias, the variable and the default time of a flag.
fn assert_same_meaning(old: &str, new: &str) {
    assert_eq!(old[..2], new[..2], "{old}");
    for name in between(old, "[env: ", ']').into_iter().chain(between(old, "[alias: ", ']')) {
        assert!(new.contains(name), "{new} lacks {name}");
    }
    if old.contains("<DURATION>") {
        assert_eq!(between(old, "[default: ", ']'), between(new, "[default: ", ']'), "{new}");
    }
}

/// A sample program that uses quorate as a library. It was written for the API at commit 1ad41e5,
/// and must still build.
mod library {
    include!("../compat/library.rs.txt");

    // tier: full
    #[test]
    fn program() {
        main();
    }
}

// tier: full
#[test]
fn released_library_example_builds_and_prints_the_same() {
    let own = std::env::current_exe().expect("this program");
    let output = Command::new(own)
        .args(["life::compat::library::program", "--exact", "--nocapture"])
        .output();
    let output = String::from_utf8(output.expect("it starts").stdout).expect("text");
    let expected = include_str!("../compat/library.expected");
    assert!(output.contains(expected), "expected:\n{expected}\nfound:\n{output}");
}
