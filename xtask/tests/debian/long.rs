//! The tests of reboots, upgrades, `quorate test` and Puppet that take minutes. Only `--long` has
//! them.

use std::fs;

use crate::debian::puppet;
use crate::debian::servers::Servers;

const VOTERS: &str = "quorate host add --init ssh://h2 ssh://h3 ssh://h4";
const HEALTHY: &str = "quorate cluster status | grep '3 of 3 up'";

/// A container that reboots only exits. Waits for that, and returns the nodes that are down.
fn next_down(laptop: &Servers) -> String {
    laptop.until(
        "for n in h2 h3 h4 h5; do \
                  ping -c1 -W3 $(grep $n /hosts | cut -d' ' -f1) >/dev/null || echo $n\n\
                  done | grep h",
    )
}

#[test]
#[ignore = "needs a container engine"]
fn engine_each_host_reboots_once_despite_a_killed_caller() {
    let laptop = Servers::bare(4);
    laptop.expect(VOTERS, 0, "joined as h4");
    laptop.expect("quorate host add --no-server ssh://h5 ssh://nobody@h3", 6, "joined as h5");
    assert_eq!(laptop.sh(VOTERS).matches("already in the cluster").count(), 3);
    laptop.until(HEALTHY);
    laptop.sh("getent hosts h2 h3 h4 h5 >/hosts");
    let reboot = "quorate host reboot --on all --serial 3 --pause 1";

    laptop.on("h3", "systemctl stop quorate");
    laptop.expect(&format!("{reboot} --skip-unavailable --wait 2"), 4, "h3 does not answer");
    laptop.on("h3", "systemctl start quorate");
    laptop.until("quorate deploy status --check");

    laptop.sh(&format!("systemd-run --unit first sh -c '{reboot} >/first 2>&1'"));
    let mut order = Vec::new();
    for turn in 0..4 {
        let host = next_down(&laptop);
        if turn == 1 {
            let resume = format!("{reboot} --resume $(awk '/^job/ {{print $2}}' /first)");
            laptop.sh(&format!(
                "systemd-run sh -c \"{resume} >/second 2>&1; echo end \\$? >>/second\""
            ));
            laptop.until("grep 'who is restarting hosts' /second");
            laptop.sh("systemctl kill --signal KILL first");
        }
        laptop.cluster(&["restart", &host]);
        order.push(host);
    }
    laptop.until("grep ^end /second");
    assert_eq!(laptop.expect("cat /second", 0, "end 0").matches("rebooted, converged").count(), 4);
    order[1..].sort();
    assert_eq!(order, ["h5", "h2", "h3", "h4"]);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_upgrade_goes_back_if_the_agent_does_not_start() {
    let laptop = Servers::bare(3);
    laptop.sh(VOTERS);
    laptop.until(HEALTHY);
    let pack = "tar -C /new -I 'gzip -1' -cf /new.tgz q";
    laptop.sh("install -D /usr/bin/quorate /new/q/usr/bin/quorate");
    for hosts in ["ssh://h2 ssh://h3 ssh://h4", "--on all"] {
        laptop.sh(&format!("echo >>/new/q/usr/bin/quorate; {pack}"));
        let upgrade = format!("quorate host upgrade --pause 0 --package /new.tgz {hosts}");
        let changed = laptop.on("h2", "stat -c %z /usr");
        assert_eq!(laptop.expect(&upgrade, 0, "converged").matches("upgraded to").count(), 3);
        assert_eq!(laptop.on("h2", "stat -c %z /usr"), changed);
    }
    let upgrade = "quorate host upgrade --pause 0 --package /new.tgz";
    laptop.expect(&format!("{upgrade} --on h2"), 0, "nothing to do");

    laptop.write("/new/q/usr/bin/quorate", "#!/bin/sh\n[ $1 = --version ] && echo quorate 9\n");
    laptop.sh(pack);
    laptop.expect(&format!("{upgrade} --on all"), 6, "runs again");
    laptop.until(HEALTHY);

    laptop.on("h3", "systemctl stop quorate; cp /bin/false /usr/bin/quorate");
    laptop.expect("quorate host upgrade --package /usr/bin/quorate ssh://h3", 0, "upgraded to");
    laptop.until(HEALTHY);

    // h4 becomes a clone of h2, with its machine ID.
    laptop.sh("ssh h4 'sudo systemctl stop quorate; sudo rm -r /var/lib/quorate'
        ssh h2 sudo tar -C / -c --exclude etcd var/lib/quorate etc/machine-id |
            ssh h4 sudo tar -C / -x --overwrite");
    laptop.expect("quorate host remove --yes ssh://h4", 3, "only a copy of its state");
    // The upgrade of a stopped agent asks no cluster. The copy must fail, and leave h2 alone.
    let agent_of_h2 = || laptop.on("h2", "systemctl show --property MainPID,ActiveState quorate");
    let before = agent_of_h2();
    laptop.expect("quorate host upgrade --package /usr/bin/quorate ssh://h4", 6, "does not start");
    assert_eq!(agent_of_h2(), before);
    laptop.on("h2", "quorate status");
}

#[test]
#[ignore = "needs a container engine"]
fn engine_laptop_adds_and_removes_voters_and_loses_no_write() {
    let laptop = Servers::bare(4);
    // With fuse-overlayfs, a file of the image comes back when its replacement is deleted.
    let files = "find / -xdev \\( -ipath '*quorate*' -o -ipath '*etcd*' \\) \
                 ! -path '/var/lib/quorate*' -newer /etc/sudoers.d/admin";
    laptop.get_etcd();
    assert!(
        !laptop.expect(&format!("{VOTERS} --auth --etcd /etcd.tgz"), 0, "as h4").contains("warn")
    );
    laptop.until(HEALTHY);
    laptop.write("/writer", include_str!("writer.sh"));
    laptop.sh("systemd-run --unit writer --setenv HOME=/root sh /writer write");

    laptop.sh("quorate new /site; quorate deploy /site");
    laptop.sh("useradd -m ann; quorate cluster token --reader --with-seeds >/reader");
    let plan = "su ann -c 'quorate login --token-file - && quorate plan /site' </reader";
    laptop.expect(plan, 0, "logged in");
    laptop.expect("su ann -c 'quorate host remove --yes h3'", 1, "only those who may deploy");

    laptop.expect("quorate host add --etcd /etcd.tgz ssh://h5", 0, "joined as h5");
    laptop.expect("quorate host remove h3 --uninstall --yes", 0, "and uninstalled");
    laptop.until(HEALTHY);
    assert_eq!(laptop.on("h3", &format!("{files} | grep -v ^/tmp/quorate-demo || true")), "");
    assert_eq!(laptop.on("h3", "grep -rl 'PRIVATE KEY' /var/lib/quorate || true"), "");
    println!("{}", laptop.on("h3", "find /var/lib/quorate"));

    laptop.expect("quorate host add --etcd /etcd.tgz ssh://h3", 0, "joined as h3");
    laptop.cluster(&["kill", "h4"]);
    laptop.expect("quorate host remove h4 --yes", 0, "authority change");
    laptop.until(HEALTHY);
    laptop.expect("systemctl stop writer; sh /writer check", 0, "none is lost");
}

#[test]
#[ignore = "needs a container engine"]
fn engine_add_and_remove_end_well_after_each_interruption() {
    let laptop = Servers::bare(3);
    laptop.get_etcd();
    laptop.sh("quorate host add --init --auth --etcd /etcd.tgz ssh://h2 ssh://h3");
    laptop.write("/interrupt", include_str!("interrupt.sh"));
    let add = "quorate host add --etcd /etcd.tgz ssh://h4";
    let remove = "quorate host remove --yes --uninstall h4";
    for lines in 1.. {
        let interrupt = |command| laptop.sh(&format!("bash /interrupt {lines} {command}"));
        let mut said = interrupt(add);
        laptop.expect(add, 0, "converged");
        laptop.until(HEALTHY);

        said += &interrupt(remove);
        laptop.expect(remove, 0, "is removed");
        laptop.until("quorate cluster status | grep '2 of 2 up'");
        laptop.on("h4", "! [ /usr/bin/quorate -nt /etc/sudoers.d/admin ]");
        laptop.on("h4", "! grep -r 'PRIVATE KEY' /var/lib/quorate");
        println!("{said}");
        if !said.contains("killed after") {
            break;
        }
    }
}

#[test]
#[ignore = "needs a container engine"]
fn engine_join_keeps_applied_files_and_hides_its_token() {
    let laptop = Servers::bare(3);
    let site = |resources: &str| {
        let head = "language: 3\ngraph: site\ngone: remove\nresources:";
        laptop.write("/site/site.yaml", &format!("{head} {{{resources}}}\n"));
    };
    site("file: [{name: /etc/a, content: a}, {name: /etc/b, content: b, hosts: {labels: {b: b}}}]");
    laptop.expect("quorate apply /site ssh://127.0.0.1", 2, "pass --hostname");
    laptop.expect("quorate apply --label b=b /site ssh://h2", 0, "2 changed");
    laptop.expect("quorate apply /site ssh://h2", 5, "1 undo held");
    laptop.expect("quorate apply --apply-undos /site ssh://h2", 0, "1 changed");
    laptop.sh("mkdir /q; cp --parents /usr/bin/quorate /usr/lib/quorate/bundled/* /q");
    laptop.sh("tar -C / -I 'gzip -1' -cf /q.tgz q");
    laptop.expect("quorate host add --init --cluster prod --package /q.tgz ssh://h2", 0, "created");
    assert_eq!(laptop.on("h2", "echo /etc/[ab]"), "/etc/a");

    site("exec: [{name: broken, cmd: 'false', hosts: [h3]}], file: [{name: /etc/a, content: a}]");
    laptop.sh("quorate deploy /site");
    laptop.on("h3", "systemd-run sh -c 'while sleep 0.1; do ps -eww -o args; done >/root/seen'");
    laptop.expect("quorate host add --no-server ssh://h3", 6, "exec[broken] failed");
    let hash = laptop.sh("quorate cluster token | cut -d. -f3");
    laptop.on("h3", "grep -q 'join --token-fil[e]' /root/seen");
    assert!(!laptop.on("h3", "sort -u /root/seen; journalctl").contains(&hash));

    laptop.expect("quorate host add --init --cluster own --keep-graph ssh://h4", 0, "created");
    for command in ["cluster token", "host label h4 a=b", "cluster size 3"] {
        laptop.expect(&format!("quorate {command} --cluster own"), 3, "on a member");
    }
}

#[test]
#[ignore = "needs a container engine"]
fn engine_site_test_finds_a_command_without_a_guard() {
    let site = tempfile::tempdir().unwrap();
    fs::create_dir(site.path().join("tests")).unwrap();
    fs::write(site.path().join("tests/db1.sh"), "test -e /srv/db").unwrap();
    let test = |guard: &str| {
        let graph = format!(
            "language: 2\ngraph: site\nresources:\n  file: [{{name: /etc/motd, content: hi}}]\n  \
             exec: [{{name: db, cmd: touch /srv/db, {guard}hosts: {{labels: {{role: db}}}}}}]\n"
        );
        fs::write(site.path().join("site.yaml"), graph).unwrap();
        super::nodes::test_site(site.path(), ["web1", "db1,role=db"])
    };
    let (code, output) = test("creates: /srv/db, ");
    assert!(code == Some(0) && output.contains("verify    ok      tests/db1.sh"), "{output}");
    let (code, output) = test("");
    assert!(code == Some(1) && output.contains("again     FAILED  db1: exec[db]"), "{output}");
}

#[test]
#[ignore = "needs a container engine"]
fn engine_edits_of_manifests_are_followed() {
    let node = puppet::nodes(&["--nodes", "1", "--no-agents"]);
    puppet::run(&node, "h1", include_str!("puppet/running.sh"));
}

#[test]
#[ignore = "needs a container engine"]
fn engine_each_edit_ends_as_under_puppet() {
    let nodes = puppet::nodes(&["--nodes", "2", "--no-agents"]);
    let script = include_str!("puppet/edits.sh");
    let expected = puppet::run(&nodes, "h2", script);
    println!("{expected}");
    assert_eq!(expected.matches("state ").count(), 11);
    puppet::run(&nodes, "h1", &format!("EXPECTED='{expected}'\n{script}"));
}

#[test]
#[ignore = "needs a container engine"]
fn engine_mistakes_in_manifests_have_their_places() {
    let node = puppet::nodes(&["--nodes", "1", "--no-agents"]);
    puppet::run(&node, "h1", include_str!("puppet/mistakes.sh"));
}

#[test]
#[ignore = "needs a container engine"]
fn engine_site_mixes_classes_and_roles_of_yaml() {
    let site = tempfile::tempdir().unwrap();
    fs::write(site.path().join("site.yaml"), "graph: s\n").unwrap();
    let site = site.path().to_str().unwrap();
    let packages = "age,openssh-client,puppet-module-puppetlabs-sshkeys-core";
    let nodes = puppet::nodes(&["--voters", "1", "--packages", packages, "--deploy", site]);
    puppet::run(&nodes, "h1", include_str!("puppet/site.sh"));
}

#[test]
#[ignore = "needs a container engine"]
fn engine_modules_leave_the_same_state_as_under_puppet() {
    let packages = include_str!("puppet/packages").split_whitespace().collect::<Vec<_>>().join(",");
    let nodes = puppet::nodes(&["--nodes", "2", "--no-agents", "--packages", &packages]);
    let [ours, puppets] =
        ["h1", "h2"].map(|host| puppet::run(&nodes, host, include_str!("puppet/modules.sh")));
    assert_eq!(ours.lines().zip(puppets.lines()).find(|(ours, puppets)| ours != puppets), None);
    assert_eq!(ours.len(), puppets.len());
}
