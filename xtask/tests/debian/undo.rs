//! Tests `validate` and the undo of each kind on a server. The program that owns a thing judges.

use crate::past::PRELUDE;
use crate::support::Nodes;

/// Makes `apply`, `fails` and `serve` write a site with `gone: remove`.
const REMOVING: &str = r#"
graph() { printf 'language: 2\ngraph: g\ngone: remove\nresources:\n'; printf '  %s\n' "$@"; }
"#;

const SCRIPTS: &[(&str, &str)] = &[
    (
        "sshd and sudo keep their files after a typo",
        r#"apt-get -qy install openssh-server sudo >/dev/null; systemctl start ssh
        cp -a /etc/ssh ssh; cp /etc/sudoers .
        sshd='setting: [{name: MaxSessions, file: /etc/ssh/sshd_config, value: 4,
            validate: sshd -t}]'
        fails '2 files put back' "$sshd" \
            'file: [{name: /etc/ssh/sshd_config.d/a.conf, content: Prot 22, validate: sshd -t}]' \
            'line: [{name: /etc/sudoers, content: ann ALL=(ALL, validate: visudo -cf %s}]'
        diff -r ssh /etc/ssh; cmp sudoers /etc/sudoers; systemctl restart ssh
        apply "$sshd" 'svc: [{name: ssh, state: running}]'; sshd -T | grep -x 'maxsessions 4'
        apply; diff -r ssh /etc/ssh; grep 'svc.ssh.: reloaded' log; systemctl is-active ssh"#,
    ),
    (
        "a service stops before its package goes",
        r#"apply 'pkg: [{name: nginx}, {name: nginx-common}]' \
            'svc: [{name: nginx, state: running, startup: enabled}]' \
            'file: [{name: /etc/nginx/conf.d/a.conf, content: "gzip_vary on;", validate: nginx -t}]'
        apply; test "$(grep -o 'undo.[a-z]*' log | uniq | xargs)" = 'undo[svc undo[file undo[pkg'
        not pgrep nginx; not ls /usr/sbin/nginx; not ls /etc/nginx/conf.d/a.conf
        not ls /etc/systemd/system/*.wants/nginx*; ls /etc/nginx/nginx.conf"#,
    ),
    (
        "a package stays if it was there, or if another one needs it",
        r#"apply 'pkg: [{name: nginx-common}, {name: sed, hold: true}]'
        apt-get -qy install nginx >/dev/null
        apply; grep 'kept: needed by nginx' log; nginx -t; test -z "$(apt-mark showhold)""#,
    ),
    (
        "a service gets its old state, and a new unit goes",
        r#"apply 'svc: [{name: ssh, state: stopped, startup: disabled},
                {name: app, state: running}]' \
            'file: [{name: /etc/systemd/system/app.service,
                content: "[Service]\nExecStart=sleep 77"}]'
        apply; grep 'enabled, started' log; systemctl is-active ssh; systemctl is-enabled ssh
        not pgrep -fx 'sleep 77'; not systemctl cat app"#,
    ),
    (
        "a new user expires, and an old one gets its fields back",
        r#"ssh-keygen -q -t ed25519 -N '' -f k; useradd -m -G audio bob; grep ^bob /etc/shadow >bob
        was() { id bob; getent passwd bob; }; before=$(was)
        apply 'group: [{name: ops}]' "$(key k ann)" 'user:' '- {name: ann, groups: [ops]}' \
            '- {name: bob, shell: /bin/bash, groups: [ops], membership: inclusive, password: "*"}'
        login k ann; apply; test "$(was)" = "$before"; grep -Ff bob /etc/shadow
        test "$(id -Gn ann)" = ann; getent group ops; not test -s ~ann/.ssh/authorized_keys
        cat k.pub >~ann/.ssh/authorized_keys; not login k ann
        apply 'user: [{name: ann, gone: forget}]'; login k ann"#,
    ),
    (
        "a key and a job go although they were there, and a copy stays",
        r#"rm -r state/copies; job='name: job, cmd: /bin/true 77, time: daily'
        apply "cron: [{$job, gone: forget}]"; apply "$(key k ann)" "cron: [{$job}]"
        apply; not login k ann; not systemctl is-active job.timer; not systemctl cat job
        grep -rFf k.pub state/copies; grep -r 'true 77' state/copies"#,
    ),
    (
        "the last key of root and of the only administrator is held",
        r#"for user in root ann; do
            serve "$(key k $user)" 'user: [{name: ann, groups: [sudo]}]'; serve
            quorate undo | grep 'lock out'; login k $user
            quorate undo --apply; soon settled; not login k $user; quorate status
        done
        serve "$(key k ann)" 'user: [{name: ann, groups: [sudo]}]'
        serve "$(key k eve | sed 's/name: k/name: l/')" 'user: [{name: eve, groups: [sudo]}]'
        quorate status; not login k ann; systemctl stop quorate"#,
    ),
    (
        "the kernel and its files get their old values",
        // The node's `/proc/sys` is read-only. So the agent gets its own network and `/proc`.
        r#"touch net; unshare --net=net true
        own() { nsenter --net=net unshare --mount-proc --pid --fork "$@"; }
        quorate() { own quorate "$@"; }
        was() {
            own sysctl net.ipv4.ip_default_ttl; cat /etc/hostname; uname -n; ls /etc /etc/sysctl.d
        }
        before=$(was); export QUORATE_HOSTNAME=h1
        apply 'sysctl: [{name: net.ipv4.ip_default_ttl, value: 70}]' \
            'hostname: [{name: new, pretty_hostname: A b}]'
        test $(uname -n) = new; was | grep "= 70"; apply; test "$(was)" = "$before""#,
    ),
    (
        "a mount goes unless it is busy or has files, and old options return",
        r#"mkdir /srv/old; echo 'tmpfs /srv/old tmpfs size=2m 0 0' >>/etc/fstab; mount /srv/old
        apply 'mount:' '- for_each: [busy, full, old]' '  name: /srv/{{ item }}' '  device: tmpfs' \
            '  type: tmpfs' '  options: {size: 1m, noexec: true}' \
            'file: [{name: /srv/busy/f, content: x}]'
        touch /srv/full/data
        systemd-run -u busy --service-type exec -p WorkingDirectory=/srv/busy sleep 900
        fails 'undo[mount[/srv/busy]] failed'; grep 'kept: a tmpfs with files' log
        systemctl stop busy; apply; not findmnt /srv/busy; not grep busy /etc/fstab
        ls /srv/full/data; findmnt /srv/old | grep -v noexec | grep size=2048k"#,
    ),
    (
        "a full disk undoes nothing",
        r#"mount -t tmpfs -o size=1m,mode=700 tmpfs state
        apply 'file: [{name: "/srv/f{{ item }}", content: x, mode: "0600",
            for_each: [1,2,3,4,5,6,7,8]}]'
        not cat /dev/zero >state/filler; apply || true; grep 'nothing is undone' log
        ls /srv/f1 /srv/f8
        rm state/filler; apply; not ls /srv/f1; not ls /srv/f8"#,
    ),
];

#[test]
fn engine_each_kind_is_undone_or_kept() {
    let node = Nodes::with_packages(&["openssh-server", "sudo"]);
    node.run_all(&[PRELUDE, REMOVING].concat(), SCRIPTS);
}
