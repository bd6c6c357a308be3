//! Tests of the kinds `sysctl`, `mount`, `hostname` and `ssh:authorized_key`.

use crate::debian::support::Nodes;

const KEY: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEB";

fn graph(resources: &str) -> String {
    format!("graph: g\nresources: {{{resources}}}\n")
}

// tier: smoke
#[test]
#[ignore = "needs a container engine"]
fn engine_system_kinds_apply_or_fail_cleanly() {
    let nodes = Nodes::one();
    kinds_need_root(&nodes);
    failed_mount_keeps_fstab(&nodes);
    agent_keeps_its_name(&nodes);
    changes_are_reverted(&nodes);
    rejected_value_keeps_the_file(&nodes);
}

fn kinds_need_root(nodes: &Nodes) {
    let resources = format!(
        "sysctl: [{{name: net.ipv4.ip_default_ttl, value: 70}}], hostname: [{{name: new}}], \
         mount: [{{name: /srv/m, device: tmpfs, type: tmpfs}}], \
         setting: [{{name: a, file: /etc/a.ini, value: 1}}], \
         ssh:authorized_key: [{{name: k, user: root, content: {KEY}}}], \
         file: [{{name: /tmp/other, content: ran}}]"
    );
    nodes.write("/srv/site.yaml", &graph(&resources));
    let run = "runuser -u nobody -- quorate run --prefix /tmp/nobody --converged-timeout 0";
    let output = nodes.try_sh(&format!("{run} yaml /srv/site.yaml")).output;
    for sentence in [
        "only root can set kernel parameters; run the agent as root",
        "only root can set the host name; run the agent as root",
        "only root can mount file systems; run the agent as root",
        ".ssh: permission denied; run the agent as a user who may read it",
        "cannot write /etc/a.ini: permission denied; run the agent as a user who has access",
    ] {
        assert!(output.contains(sentence), "{sentence}\n{output}");
    }
    assert_eq!(nodes.sh("cat /tmp/other"), "ran");
}

fn failed_mount_keeps_fstab(nodes: &Nodes) {
    let fstab = "# ours\n\n/dev/old   /srv/bad\text4 noauto 0 0";
    nodes.write("/etc/fstab", fstab);
    let mounts = "mount: [{name: /srv/bad, device: /dev/missing, type: ext4}, \
        {name: /srv/quiet, device: /dev/missing, type: ext4, options: {nofail: true}}]";
    let run = nodes.run_once("", &graph(mounts));
    assert!(run.output.contains("check `device`, `type` and `options`"), "{run:?}");
    assert_eq!(nodes.sh("test ! -e /srv/bad; test ! -e /srv/quiet; cat /etc/fstab"), fstab);
}

fn agent_keeps_its_name(nodes: &Nodes) {
    nodes.write("/srv/site.yaml", &graph("hostname: [{name: new}]"));
    let run = "env -u QUORATE_HOSTNAME quorate run --prefix /tmp/name --converged-timeout 0";
    let output = nodes.try_sh(&format!("{run} yaml /srv/site.yaml")).output;
    assert!(output.contains("the agent would be the host new instead of h1"), "{output}");
    assert_eq!(nodes.sh("uname -n"), "h1");
}

fn changes_are_reverted(nodes: &Nodes) {
    nodes.sh("echo QUORATE_HOSTNAME=h1 >> /etc/default/quorate; echo '# ours' > /etc/fstab");
    let site = |mount: &str| {
        graph(&format!(
            "hostname: [{{name: new}}], mount: [{{name: /srv/m, {mount}}}], \
             ssh:authorized_key: [{{name: k, user: late, content: {KEY}}}]"
        ))
    };
    let with_file = site("device: tmpfs, type: tmpfs, options: {size: 1M, noexec: true}")
        .replace("resources: {", "resources: {file: [{name: /srv/m/f, content: x}], ");
    nodes.serve(&with_file);
    let converged = "test $(uname -n) = new; grep -qx new /etc/hostname; mountpoint /srv/m; \
        test -f /srv/m/f; grep -q ssh-ed25519 /srv/late/.ssh/authorized_keys";
    nodes.until("test -f /srv/m/f");
    nodes.sh("mkdir /srv/late; useradd --home-dir /srv/late late");
    nodes.until(converged);
    assert_eq!(nodes.sh("cat /etc/fstab"), "# ours\ntmpfs /srv/m tmpfs noexec,size=1M 0 0");
    nodes.sh("hostname other; umount --lazy /srv/m; rm /srv/late/.ssh/authorized_keys");
    nodes.until(converged);
    nodes.sh("rm /srv/m/f");
    nodes.until(converged);
    nodes.sh("mkdir /srv/moved; usermod --home /srv/moved late");
    for _ in 0..3 {
        nodes.until("rm /srv/moved/.ssh/authorized_keys");
    }
    nodes.serve(&site("device: tmpfs, type: tmpfs, options: {size: 2M}"));
    nodes.until("findmnt /srv/m | grep size=2048k | grep -v noexec; grep size=2M /etc/fstab");
    nodes.serve(&site("state: absent"));
    nodes.until("test \"$(cat /etc/fstab)\" = '# ours'; test -z \"$(findmnt /srv/m)\"");
}

/// The node's `/proc/sys` is read-only. So the agent gets its own network and its own `/proc`.
fn rejected_value_keeps_the_file(nodes: &Nodes) {
    let site =
        |value| graph(&format!("sysctl: [{{name: net.ipv4.ip_default_ttl, value: {value}}}]"));
    nodes.write("/srv/good.yaml", &site(70));
    nodes.write("/srv/bad.yaml", &site(999));
    let script = "mount -t proc proc /proc
        run='quorate run --prefix /tmp/sysctl'
        file=/etc/sysctl.d/99-net.ipv4.ip_default_ttl.conf
        await() { until test $(sysctl -n net.ipv4.ip_default_ttl) = 70 -a -f $file; do
            kill -0 $!; sleep 0.1; done; }
        $run yaml /srv/good.yaml & await
        sysctl -w net.ipv4.ip_default_ttl=50; await
        kill $!; wait
        $run --converged-timeout 0 yaml /srv/bad.yaml 2>&1 || true
        echo kernel $(sysctl -n net.ipv4.ip_default_ttl), file $(cat $file)";
    nodes.write("/srv/sysctl.sh", script);
    let output = nodes.sh("unshare --net --mount --pid --fork sh -e /srv/sysctl.sh");
    assert!(output.contains("the kernel rejects the value of net.ipv4.ip_default_ttl"), "{output}");
    assert!(output.contains("kernel 70, file net.ipv4.ip_default_ttl=70"), "{output}");
}
