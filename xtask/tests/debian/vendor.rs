//! Tests a vendor's package sources and package files, with the scripts in `vendor/`.

use super::support::Nodes;

const PRELUDE: &str = concat!(
    include_str!("prelude.sh"),
    include_str!("removing.sh"),
    include_str!("vendor/prelude.sh")
);

/// A node on which the vendor can build and sign packages of both formats.
fn node_with(installed: &str) -> Nodes {
    let node = Nodes::with_packages(&["busybox", "createrepo-c", "dnf", "gpg", "gpg-agent", "rpm"]);
    node.sh(&format!("apt-get --yes -o Dpkg::Options::=--force-unsafe-io install {installed}"));
    node
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_apt_follows_a_vendor_through_its_changes() {
    let node = node_with("busybox gpg gpg-agent");
    node.run_scripts(PRELUDE, "vendor/both");
    node.run_scripts(PRELUDE, "vendor/apt");
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_dnf_follows_a_vendor_through_its_changes() {
    let node = node_with("createrepo-c dnf rpm");
    node.sh("rm /usr/bin/apt-get");
    node.run_scripts(PRELUDE, "vendor/both");
}
