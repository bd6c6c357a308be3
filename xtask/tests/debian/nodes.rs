//! Tests the nodes themselves: systemd, the repository, and the `cluster` commands.

use crate::debian::support::Nodes;

#[test]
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
