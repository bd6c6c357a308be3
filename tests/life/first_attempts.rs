//! Tests the commands that a new user may type when first creating a cluster. Each command must
//! either work or explain what to type instead.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;
use support::etcd::etcd;
use support::host::{Host, healthy};
use support::writer::Writer;
use support::{Agent, PROGRAM, Role, StatusExt, fits, wait_with};

/// Runs a command that is expected to fail. Returns its exit code and its standard error.
fn answer(host: &Host, line: &str) -> (Option<i32>, String) {
    let output = Command::new(PROGRAM)
        .args(line.split(' '))
        .env("QUORATE_ETCD", etcd())
        .env("QUORATE_PREFIX", host.state())
        .output()
        .expect("the program runs");
    (output.status.code(), String::from_utf8_lossy(&output.stderr).trim().to_owned())
}

/// Copies the repository's file `name` into the host's folder, and returns the path of the copy. In
/// it, `/tmp/mgmt` is replaced with a path inside the host's folder.
fn shipped(host: &Host, name: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let text = fs::read_to_string(root.join(name)).expect("an example");
    let own = format!("{}/mgmt", host.folder().display());
    let path = host.folder().join(name.replace('/', "-"));
    fs::write(&path, text.replace("/tmp/mgmt", &own)).expect("a test's own file");
    path.display().to_string()
}

/// Runs the example `etcd1-uncorrected`, and then its corrected version.
#[test]
#[ignore = "needs etcd"]
fn graph_without_directory_names_it_and_heals() {
    let host = Host::new("h1");
    let made = host.folder().join("mgmtA/fA");
    let graph = shipped(&host, "xtask/tests/examples/etcd1-uncorrected/etcd1a.yaml");
    let mut agent = host.start_with(&host.words_for(&[], &["yaml", &graph]));
    let folder = host.folder().display();
    let failed = format!(
        "file[filea] failed: cannot write {folder}/mgmtA/fA: the directory {folder}/mgmtA/ does \
         not exist; create it, declare it as a file resource, or set `parents: true`"
    );
    wait_with(|| agent.log(), || agent.log().contains(&failed).then_some(()));
    fs::create_dir(host.folder().join("mgmtA")).expect("a directory");
    let written = || fs::read_to_string(&made).is_ok_and(|text| text.starts_with("i am fA"));
    wait_with(|| agent.log(), || written().then_some(()));
    assert_eq!(agent.stop(Signal::SIGINT), 0);
    fs::remove_dir_all(host.folder().join("mgmtA")).expect("a directory");
    let graph = shipped(&host, "examples/etcd1/etcd1a.yaml");
    let agent = host.start_with(&host.words_for(&[], &["yaml", &graph]));
    wait_with(|| agent.log(), || written().then_some(()));
    assert!(!agent.log().contains("failed"), "{}", agent.log());
}

/// Runs two `superposition` examples. In each, a collect rule puts exports with different paths
/// into the same directory.
#[test]
#[ignore = "needs etcd"]
fn collected_resources_share_one_directory() {
    let host = Host::new("h1");
    let state = host.state().display().to_string();
    let run = |graph: &str| {
        // This agent has no cluster, so its exports disappear when it exits.
        let words = ["--hostname", "h1", "--prefix", &state, "--converged-timeout", "1", "yaml"];
        let words = words.into_iter().chain([graph]).map(str::to_owned);
        let mut agent = host.start_with(&words.collect::<Vec<_>>());
        (agent.exit_code(), agent.log())
    };
    let (code, log) = run(&shipped(&host, "xtask/tests/examples/superposition/s6.yaml"));
    assert_eq!(code, 5, "converged, with failures: {log}");
    let folder = host.folder().display();
    for name in ["fA", "mgmtA/", "mgmtB/", "mgmtC/", "mgmtD/", "mgmtE/"] {
        let verb = if name.ends_with('/') { "create" } else { "write" };
        let failed = format!(
            "failed: cannot {verb} {folder}/mgmtA/{name}: the directory {folder}/mgmtA/ does not"
        );
        assert_eq!(log.matches(&failed).count(), 1, "{name}: {log}");
    }
    fs::create_dir(host.folder().join("mgmtA")).expect("a directory");
    let (code, log) = run(&shipped(&host, "xtask/tests/examples/superposition/one.yaml"));
    assert_eq!(code, 0, "{log}");
    let made = fs::read_dir(host.folder().join("mgmtA")).expect("a directory").flatten();
    let mut made: Vec<_> = made.map(|entry| entry.file_name()).collect();
    made.sort();
    assert_eq!(made, ["dir", "x", "z"]);
}

/// etcd can listen only on IP addresses, so the agent resolves host names before it passes them to
/// etcd. The agent still advertises the names to other hosts.
#[test]
#[ignore = "needs etcd"]
fn host_names_in_urls_are_advertised_as_typed() {
    let hosts = ["h1", "h2", "h3"].map(Host::new);
    let named = |url: &str| url.replace("127.0.0.1", "localhost");
    let start = |host: &Host| {
        let seeds = if host.name == "h1" { vec![] } else { vec![&hosts[0]] };
        let words = host.words(&seeds);
        host.start_with(&words.iter().map(|word| named(word)).collect::<Vec<_>>())
    };
    let agents = hosts.each_ref().map(start);
    healthy(&agents.each_ref(), 3);
    let status = agents[1].status();
    for host in &hosts {
        let members = status.members();
        let member = members.iter().find(|one| one.host == host.name);
        let member = member.expect("one of three");
        assert_eq!(member.client[0], named(&host.client_url()), "{member:?}");
        assert_eq!(member.peer[0], named(&host.peer_url()), "{member:?}");
    }
}

#[test]
#[ignore = "needs etcd"]
fn deploy_of_missing_file_creates_no_state() {
    let host = Host::new("h1");
    let line = format!("deploy --seeds {} x.yaml", host.client_url());
    let (code, said) = answer(&host, &line);
    assert_eq!(code, Some(1), "{said}");
    assert!(said.starts_with("error: cannot read x.yaml: "), "{said}");
    assert!(!host.state().exists(), "a refused line made a folder");
}

/// Starts h2 with the state directory of h1. That start must be rejected. Afterwards, a third host
/// must still be able to join, and h1 must not log excessively.
#[test]
#[ignore = "needs etcd"]
fn one_ctrl_c_ends_each_agent_after_directory_conflict() {
    let (h1, h2, h3) = (Host::new("h1"), Host::new("h2"), Host::new("h3"));
    let mut first = h1.start(&[]);
    healthy(&[&first], 1);
    let mut words = h2.words(&[&h1]);
    let prefix = words.iter().position(|word| word == "--prefix").expect("a prefix");
    words[prefix + 1] = h1.state().display().to_string();
    let in_use = "state directory * is in use by h1 (pid *, started *:* UTC); give this agent its \
                  own --hostname or --prefix";
    h1.untouched_by(&first, || {
        h2.start_with(&words).refused(3, in_use);
    });
    assert!(!h2.state().exists(), "a refused start made a folder");
    let mut third = h3.start(&[&h1]);
    third.role(Role::Learner);
    let lines = first.log().lines().count();
    // Check that h1 does not flood its log. A flood would add ten lines a second, so watching for
    // two seconds is enough.
    std::thread::sleep(Duration::from_secs(2));
    let more = first.log().lines().count() - lines;
    assert!(more <= 3, "{more} lines in 2 s: {}", first.log());
    for agent in [&mut third, &mut first] {
        assert_eq!(agent.stop(Signal::SIGINT), 0);
    }
}

#[test]
#[ignore = "needs etcd"]
fn wrong_commands_suggest_working_ones() {
    let host = Host::new("h2");
    let seed = Host::new("h1");
    let mut first = seed.start(&[]);
    healthy(&[&first], 1);
    let (client, peer) = (host.client_url(), host.peer_url());
    let own = format!("--client-urls {client} --server-urls {peer}");
    for (line, code, sentence) in [
        (
            "run --file examples/etcd1a.yaml --hostname h1 --ideal-cluster-size 3".to_owned(),
            2,
            "error: `--file` was removed; put the format before the file:\n\n  quorate run \
             --hostname h1 --ideal-cluster-size 3 yaml examples/etcd1a.yaml"
                .to_owned(),
        ),
        (
            format!("run --hostname h2 --seeds http://10.255.0.7:2379 {own} empty"),
            3,
            format!(
                "error: this agent would advertise {client}, which other hosts cannot reach; pass \
                 --client-urls http://ADDRESS:{}",
                host.client
            ),
        ),
        (
            "run --hostname h1 --client-urls http://10.255.0.7:2379 --server-urls \
             http://10.255.0.7:2380 empty"
                .to_owned(),
            3,
            "error: http://10.255.0.7:2379 would let anyone on the network read and change the \
             store; use https://, or pass `--insecure-network` to allow this"
                .to_owned(),
        ),
        (
            format!("run --hostname h2 --seeds {} {own} empty", seed.peer_url()),
            3,
            format!(
                "error: {} is the peer port of h1; use its client URL: --seeds {}",
                seed.peer_url(),
                seed.client_url()
            ),
        ),
    ] {
        let (got, said) = answer(&host, &line);
        assert!(got == Some(code) && fits(&said, &sentence), "{line}\n{got:?} {said}");
    }
    assert!(!host.state().exists());
    assert_eq!(first.stop(Signal::SIGINT), 0);
}

#[test]
#[ignore = "needs etcd"]
fn agent_names_missing_seed_and_joins_when_it_is_up() {
    let (seed, host) = (Host::new("h1"), Host::new("h2"));
    let agent = host.start(&[&seed]);
    let reason = format!(
        "cannot connect to the cluster, retrying: {} refused the connection",
        seed.client_url()
    );
    agent.until(|s| s.reason().starts_with(&reason));
    let first = seed.start(&[]);
    agent.role(Role::Learner);
    healthy(&[&first], 1);
}

/// Starts three agents on one machine, each with `--tmp-prefix`. Then kills h2, and restarts it
/// with a new state directory. That start must be rejected, because the name h2 is still in use.
#[test]
#[ignore = "needs etcd"]
fn three_commands_create_a_cluster_with_unique_names() {
    let hosts = ["h1", "h2", "h3"].map(Host::new);
    let agents: Vec<Agent> = hosts
        .iter()
        .map(|host| {
            let seeds = if host.name == "h1" { vec![] } else { vec![&hosts[0]] };
            let mut words = host.words(&seeds);
            let prefix = words.iter().position(|word| word == "--prefix").expect("a prefix");
            words.splice(prefix..prefix + 2, ["--tmp-prefix".to_owned()]);
            let mut command = Command::new(PROGRAM);
            command.arg("run").args(words);
            command.env("QUORATE_ETCD", etcd()).env("TMPDIR", host.folder());
            host.spawn(command)
        })
        .collect();
    for (host, agent) in hosts.iter().zip(&agents) {
        // Find the state directory that `--tmp-prefix` created. The test helpers expect the
        // directory at `host.state()`, so create a symbolic link there.
        let made: PathBuf = wait_with(
            || agent.log(),
            || {
                let entries = fs::read_dir(host.folder()).expect("a folder").flatten();
                let mut paths = entries.map(|entry| entry.path());
                paths.find(|path| path.to_string_lossy().contains("quorate-h"))
            },
        );
        std::os::unix::fs::symlink(made, host.state()).expect("a link");
    }
    let mut agents = agents;
    healthy(&agents.iter().collect::<Vec<_>>(), 3);
    let writer = Writer::start(&[&hosts[0], &hosts[2]]);
    agents[1].kill();
    fs::remove_file(hosts[1].state()).expect("the link");
    let taken = "host name h2 is already used by another agent (instance *, pid *, at *); choose \
        another name with `--hostname`";
    hosts[1].refused(&hosts[1].words(&[&hosts[0]]), 3, taken);
    let written = writer.end();
    assert_eq!(written.failed, 0, "h1 and h3 are undisturbed: {written:?}");
}
