//! Tests the nodes themselves: systemd, the repository, and the `cluster` commands.

use std::path::Path;
use std::process::Command;

use crate::debian::support::Nodes;

/// Runs `quorate test`, and returns its exit code and its output.
pub(super) fn test_site(site: &Path, hosts: [&str; 2]) -> (Option<i32>, String) {
    let programs = crate::books::support::PROGRAM.parent().unwrap();
    // With the toolkit's cache, Debian is downloaded only once.
    let cache = tempfile::tempdir().unwrap();
    let target = lab::paths::target();
    std::os::unix::fs::symlink(target, cache.path().join("quorate-book")).unwrap();

    let mut command = Command::new(lab::agent_program().unwrap());
    command.args(["test", "--allow-systemd", "--host", hosts[0], "--host", hosts[1]]).arg(site);
    command.env("PATH", format!("{}:/usr/sbin:/usr/bin", programs.display()));
    let done = command.env("XDG_CACHE_HOME", cache.path()).output().unwrap();
    (done.status.code(), String::from_utf8([done.stdout, done.stderr].concat()).unwrap())
}

// tier: smoke
#[test]
#[ignore = "needs a container engine"]
fn engine_site_of_the_readme_passes_its_test() {
    let readme = std::fs::read_to_string(lab::paths::root().join("README.md")).unwrap();
    let graph = readme.split("```").find_map(|block| block.strip_prefix("yaml\n")).unwrap();
    let site = tempfile::tempdir().unwrap();
    std::fs::write(site.path().join("site.yaml"), graph).unwrap();
    std::fs::create_dir(site.path().join("tests")).unwrap();
    let check = r#"bash -c 'exec 3<>/dev/tcp/h2/80; echo GET / >&3; grep "Hello from h2" <&3'"#;
    std::fs::write(site.path().join("tests/h2.sh"), check).unwrap();

    let (code, output) = test_site(site.path(), ["h1", "h2"]);
    assert!(code == Some(0) && output.contains("verify    ok      tests/h2.sh"), "{output}");
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_node_installs_packages_from_its_repository() {
    let node = Nodes::server();
    assert_eq!(node.sh("systemctl is-system-running --wait || systemctl --failed"), "running");

    node.sh("apt-get --yes install sudo nginx curl");
    assert_eq!(node.sh("sudo id -un; systemctl is-active nginx"), "root\nactive");
    node.sh("curl --fail --silent h1");

    node.write(
        "/tmp/own/DEBIAN/control",
        "Package: own\nVersion: 1:2\nArchitecture: all\nMaintainer: a <a@b>\nDescription: own\n",
    );
    node.sh("dpkg-deb --build /tmp/own; repo-add /tmp/own.deb");
    assert_eq!(node.try_sh("apt-get --yes install own").status, 100);
    assert_eq!(node.sh("apt-get -qq update"), "");
    node.sh("apt-get --yes install own");
}

#[test]
#[ignore = "needs a container engine"]
fn engine_cluster_commands_work_on_debian_nodes() {
    let nodes = Nodes::up(&["--nodes", "2", "--voters", "1"]);
    nodes.sh("systemctl is-active quorate; getent hosts h2; quorate host label h2 role=web");
    nodes.cluster(&["isolate", "h2"]);
    nodes.cluster(&["heal"]);

    nodes.cluster(&["kill", "h2"]);
    nodes.cluster(&["start", "h2"]);
    nodes.cluster(&["restart", "h1"]);
    nodes.until("quorate host list | grep role=web");
    let log = nodes.cluster(&["logs", "h1"]);
    assert!(log.contains("Stopped quorate.service") && log.contains(" INFO "), "{log}");

    nodes.cluster(&["node", "add", "h3", "--wait", "120s"]);
    nodes.cluster(&["node", "rm", "h3", "--wait", "120s"]);
}
