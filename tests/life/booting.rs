//! A full disk or a missing name at the start delays the cluster, but not the work on the host.
//! Agents that need a mount namespace of their own run only as root.

use std::path::PathBuf;
use std::process::Command;

use nix::sys::signal::Signal;
use support::host::Host;
use support::{Agent, PROGRAM, Role, Said, StatusExt, wait_for};

const GRAPH: &str = "graph: g\nresources:\n  file: [{name: DIR/kept, content: x}]\n";

fn can_mount() -> bool {
    let is_root = nix::unistd::geteuid().is_root();
    if !is_root {
        support::skip("some tests need root");
    }
    is_root
}

/// Runs a shell script in a new mount namespace, and then the host's agent.
fn start_after(host: &Host, script: &str, words: &[String]) -> Agent {
    let agent = host.command(words);
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-ec", &host.fill(&format!("{script}; exec \"$@\""))]);
    command.arg("sh").arg(PROGRAM).args(agent.get_args());
    command.envs(agent.get_envs().filter_map(|(name, value)| Some((name, value?))));
    host.spawn(command)
}

/// Starts a command line that runs in the agent's mount namespace.
fn beside(agent: &Agent) -> Command {
    let mut command = Command::new("nsenter");
    command.args(["--mount", "--target", &agent.pid().to_string()]);
    command
}

/// The path of one of the host's files, as the agent sees it.
fn inside(agent: &Agent, host: &Host, name: &str) -> PathBuf {
    format!("/proc/{}/root{}", agent.pid(), host.path(name).display()).into()
}

#[test]
#[ignore = "needs etcd, needs root"]
fn last_deploy_is_applied_until_the_own_name_resolves() {
    if !can_mount() {
        return;
    }
    let host = Host::secured("h1");
    let words: Vec<String> =
        host.words(&[]).iter().map(|word| word.replace("//127.0.0.1:", "//h1.test:")).collect();
    let hosts = |text: &str| std::fs::write(host.path("hosts"), text).unwrap();
    host.write("switch", "hosts: files\n");
    let names = "mount --bind DIR/hosts /etc/hosts; mount --bind DIR/switch /etc/nsswitch.conf";
    hosts("127.0.0.1 h1.test\n");
    let mut agent = start_after(&host, names, &words);
    agent.role(Role::Voter);
    assert!(agent.log().contains("h1.test resolves only to the loopback"), "{}", agent.log());
    std::fs::create_dir(host.path("site")).unwrap();
    std::fs::write(host.path("site/site.yaml"), host.fill(GRAPH)).unwrap();
    agent.until(|status| status.converged);
    let mut deploy = beside(&agent);
    deploy.arg(PROGRAM).arg("deploy").arg(host.path("site")).arg("--prefix").arg(host.state());
    Said::run(&mut deploy).exits(0);
    agent.stop(Signal::SIGTERM);

    std::fs::remove_file(host.path("kept")).unwrap();
    hosts("");
    let agent = start_after(&host, names, &words);
    agent.blocked("etcd cannot listen on h1.test: the name does not resolve*");
    wait_for("the last deploy is applied", || host.read("kept"));
    hosts("127.0.0.1 h1.test\n");
    agent.until(|status| status.role == Role::Voter && status.deploy_id() == Some(1));
}

#[test]
#[ignore = "needs etcd, needs root"]
fn graph_is_applied_until_the_disk_has_space() {
    if !can_mount() {
        return;
    }
    let full = "mkdir DIR/state; mount -t tmpfs -o size=4k none DIR/state; \
        mkdir DIR/state/archive; head -c 4096 /dev/zero >DIR/state/archive/logs";
    for is_clustered in [false, true] {
        let host = Host::secured("h1");
        let graph = host.write("site.yaml", GRAPH).display().to_string();
        let mut words = host.words_for(&[], &["yaml", &graph]);
        if !is_clustered {
            words.drain(4..words.len() - 2);
        }
        let agent = start_after(&host, full, &words);
        wait_for("the graph is applied", || host.read("kept"));
        let cause = "identity.json: No space left on device";
        wait_for("the cause is logged", || agent.log().contains(cause).then_some(()));
        let grow = ["mount", "-o", "remount,size=1g"];
        Said::run(beside(&agent).args(grow).arg(host.state())).exits(0);
        let identity = inside(&agent, &host, "state/identity.json");
        wait_for("the identity is saved", || identity.exists().then_some(()));
        if is_clustered {
            wait_for("etcd runs", || agent.log().contains("role=voter").then_some(()));
        }
        assert_eq!(agent.log().matches(cause).count(), 1, "{}", agent.log());
    }
}

#[test]
#[ignore = "needs etcd"]
fn agent_that_exits_by_itself_does_not_wait_for_its_address() {
    let host = Host::new("h1");
    let graph = host.write("site.yaml", GRAPH).display().to_string();
    let words = host.words_for(&[], &["--converged-timeout", "0", "yaml", &graph]);
    // This network is reserved for documentation, so no machine has the address.
    let words: Vec<String> = words.iter().map(|it| it.replace("127.0.0.1", "192.0.2.1")).collect();
    Said::run(&mut host.command(&words)).exits(3).says("192.0.2.1");
}
