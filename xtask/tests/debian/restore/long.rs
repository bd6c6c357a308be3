//! Restores three voters and the client h2, which collects from them, and logs each version.

use crate::debian::servers::Servers;

const SITE: &str = r#"language: 3
graph: site
gone: remove
vars: {version: one}
resources:
  kv:
  - {name: "of-{{ me.host }}", value: "{{ version }}", export: true, hosts: ["h[3-8]"]}
  exec:
  - {name: log, shell: /bin/sh, cmd: "xargs </srv/list >>/versions", refreshonly: true, hosts: [h2]}
collect:
- rule: list
  kind: kv
  hosts: [h2]
  gather:
    kind: file
    name: list
    path: /srv/list
    content: "{% for e in exports %}{{ e.host }}={{ e.fields.value }} {% endfor %}"
  notify: ["exec[log]"]
"#;

const OLD_VOTERS: &str = "ssh://h3 ssh://h4 ssh://h5";
const NEWEST_LIST: &str = "h3=two h4=two h5=two";

/// The snapshot has deploy 1, and the hosts run deploy 2.
fn cluster_with_snapshot(servers: usize) -> Servers {
    let laptop = Servers::bare(servers);
    laptop.get_etcd();
    laptop.write("/site/site.yaml", SITE);
    laptop.write("/stop-at", include_str!("stop-at.sh"));
    laptop.sh(&format!(
        "quorate host add --init --auth --cluster prod --etcd /etcd.tgz {OLD_VOTERS}"
    ));
    laptop.sh("quorate host add --no-server ssh://h2; quorate deploy /site");

    laptop.on("h3", "quorate cluster snapshot save");
    laptop.sh("ssh h3 \"sudo sh -c 'cat /var/lib/quorate/snapshots/*-asked.db'\" >/backup.db");
    laptop.sh("sed -i s/' one'/' two'/ /site/site.yaml; quorate deploy /site");
    laptop.sh("quorate host label h2 role=lb");
    laptop.on("h2", ": >/versions");
    laptop
}

/// Kills the restore after each of these steps. The client's file must never change.
fn interrupt(laptop: &Servers, restore: &str, steps: &[&str]) {
    for step in steps {
        laptop.expect(&format!("bash /stop-at '{step}' {restore} --yes --no-accept"), 0, step);
        assert_eq!(laptop.on("h2", "cat /versions; xargs </srv/list"), NEWEST_LIST, "{step}");
    }
}

fn finish(laptop: &Servers, restore: &str, list: &str) {
    let review =
        laptop.expect(&format!("{restore} --yes --no-accept"), 0, "from deploy 2 to deploy 1");
    assert!(review.contains("h2 would lose the label role=lb"));
    laptop.expect(&format!("echo no | {restore}"), 1, "the old hosts keep what they have");
    assert_eq!(laptop.on("h2", "cat /versions; xargs </srv/list"), NEWEST_LIST);

    laptop.sh(&format!("bash /stop-at 'uses the restored data' {restore} --yes"));
    laptop.expect(&format!("{restore} --yes"), 0, "3 of 3 up");
    assert_eq!(laptop.on("h2", "xargs </srv/list"), list);
    for version in laptop.on("h2", "cat /versions").lines() {
        assert!(version.split(' ').count() >= 3, "a partial list: {version}");
    }

    // The hosts remember deploy 2, so the new one gets another number.
    laptop.sh("quorate deploy --cluster prod /site");
    let agents = "quorate cluster status --json | grep -o '\"pid\":[0-9]*'";
    let before = laptop.sh(agents);
    laptop.expect(restore, 0, "h2        converged on deploy 3");
    assert_eq!(laptop.sh(agents), before);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_interrupted_restore_finishes_on_old_servers() {
    let laptop = cluster_with_snapshot(4);
    laptop.expect("quorate cluster restore /backup.db ssh://h3", 3, "still runs at");
    let restore = format!("quorate cluster restore /backup.db ssh://h2 {OLD_VOTERS}");
    laptop.expect(&format!("echo no | {restore}"), 1, "nothing was changed");

    interrupt(&laptop, &restore, &["uploading the snapshot", "has stopped"]);
    laptop.sh("for host in h3 h4 h5; do ssh $host sudo systemctl stop quorate; done");
    laptop.expect(&format!("quorate host add {OLD_VOTERS}"), 0, "was stopped; starting it");

    interrupt(&laptop, &restore, &["has restored"]);
    // As after a reboot, two old voters revive their cluster.
    for host in ["h3", "h4", "h5"] {
        laptop.on(host, "systemctl start --no-block quorate");
    }
    laptop.until("ssh h4 sudo quorate cluster status | grep '2 of 3 up'");
    laptop.until("ssh h3 sudo quorate cluster token --with-seeds >/token");
    laptop.expect("ssh h4 sudo quorate join --token-file - </token", 3, "one was restored");

    interrupt(&laptop, &restore, &["has stopped", "is in the restored", "review"]);
    finish(&laptop, &restore, "h3=one h4=one h5=one");
}

#[test]
#[ignore = "needs a container engine"]
fn engine_interrupted_restore_finishes_on_new_servers() {
    let laptop = cluster_with_snapshot(7);
    let restore = "quorate cluster restore /backup.db --etcd /etcd.tgz ssh://h6 ssh://h7 ssh://h8";
    laptop.expect(restore, 3, "the cluster prod still works");
    laptop.cluster(&["kill", "h3,h4,h5"]);

    let restore = format!("{restore} ssh://h2");
    let steps =
        ["uploading the snapshot", "has restored", "logged in", "is in the restored", "review"];
    interrupt(&laptop, &restore, &steps);
    laptop.expect(&format!("{restore} --yes"), 3, "pass --lost h3,h4,h5");
    finish(&laptop, &format!("{restore} --lost h3,h4,h5"), "h6=one h7=one h8=one");
    laptop.expect("quorate host remove --yes h3", 0, "is removed");
}

#[test]
#[ignore = "needs a container engine"]
fn engine_restore_rehearses_and_counts_its_voters() {
    let laptop = Servers::bare(3);
    laptop.sh("quorate host add --init ssh://h2 ssh://h3 ssh://h4; quorate new /site");
    laptop.sh("head -c 5M /dev/urandom >/site/large; quorate deploy /site");
    laptop.on("h2", "quorate cluster snapshot save");
    laptop.sh("ssh h2 \"sudo sh -c 'cat /var/lib/quorate/snapshots/*-asked.db'\" >/backup.db");
    let restore = "quorate cluster restore --yes /backup.db ssh://h2 ssh://h3 ssh://h4";
    let agents = "quorate cluster status --json | grep -o '\"pid\":[0-9]*'";
    let before = laptop.sh(agents);

    laptop.on("h4", "echo QUORATE_ETCD_QUOTA=4 >/etc/default/quorate");
    laptop.expect(restore, 3, "would fill the quota of h4");
    laptop.on("h4", r"printf '#!/bin/sh\necho etcd Version: 3.4.23' >/older; chmod +x /older");
    laptop.on("h4", "echo QUORATE_ETCD=/older >/etc/default/quorate");
    laptop.expect(restore, 3, "h4 (etcd 3.4.23) cannot join");
    assert_eq!(laptop.sh(agents), before);

    laptop.expect(&format!("{restore} --no-rehearsal"), 6, "1 of 1 up, but 3 were planned");
    laptop.on("h4", ": >/etc/default/quorate; systemctl restart quorate");
    laptop.expect(restore, 0, "3 of 3 up");
}
