//! Tests servers with a past. The program that owns a thing judges each result.

use crate::support::Nodes;

/// The functions that all scripts use. `apply` and `fails` take the lines below `resources`.
pub(crate) const PRELUDE: &str = r#"cd /root
graph() { printf 'graph: g\nresources:\n'; printf '  %s\n' "$@"; }
apply() {
    graph "$@" >site.yaml
    quorate run --prefix /root/state --converged-timeout 0 yaml site.yaml >log 2>&1
}
not() { if "$@"; then return 1; fi; }
fails() { text=$1; shift; not apply "$@"; grep -F "$text" log; }
soon() { for _ in $(seq 600); do "$@" && return; sleep 0.1; done >/dev/null 2>&1; false; }
serve() {
    graph "$@" >/etc/quorate/site.yaml
    systemctl reset-failed; systemctl restart quorate; soon settled
}
settled() { quorate status | grep '^converged *yes'; }
unit() { name=$1; shift; printf '%s\n' "$@" >/etc/systemd/system/$name; systemctl daemon-reload; }
login() { ssh -n -i $1 -o BatchMode=yes -o StrictHostKeyChecking=no $2@127.0.0.1 true; }
key() { echo "ssh:authorized_key: [{name: k, user: $2, content: $(cat $1.pub), $3}]"; }
deb() {
    printf 'Package: %s\nVersion: %s\nArchitecture: all\n' $1 $2 >$1/DEBIAN/control
    chmod -R 755 $1; dpkg-deb --build $1 $1$2.deb; repo-add $1$2.deb; apt-get -qq update
}
trap 'cat log' EXIT; set -x
"#;

const ACCESS: &[(&str, &str)] = &[
    (
        "an edit waits for the package that brings its file",
        "apply 'pkg: [{name: openssh-server}]' \
            'setting: [{name: PerSourcePenalties, file: /etc/ssh/sshd_config, value: \"no\"}]'
        not grep ERROR log; sshd -T | grep -x 'usepam yes'; systemctl restart ssh",
    ),
    (
        "a replaced key stops working, in both files",
        r#"for name in old new; do ssh-keygen -q -t ed25519 -N '' -f $name; done
        apply 'user: [{name: ann, groups: [sudo]}]' "$(key old ann)"; login old ann
        cp old.pub ~ann/.ssh/authorized_keys2
        apply "$(key new ann 'options: [from=127.0.0.0/8]')"; login new ann; not login old ann"#,
    ),
    (
        "a key works in a file that only root could read",
        r#"chown root ~ann/.ssh/authorized_keys; apply "$(key new ann)"; login new ann"#,
    ),
    (
        "a user with a process is locked out, and can return",
        "systemd-run --service-type exec --uid ann sleep infinity
        fails 'runs as this user' 'user: [{name: ann, state: absent}]'
        not login new ann; test \"$(id -Gn ann)\" = ann
        apply 'user: [{name: ann}]'; login new ann",
    ),
    (
        "an existing user gets a missing home",
        "useradd -M bob; apply 'user: [{name: bob, homedir: /srv/bob, managehome: true}]'
        test $(stat -c %U /srv/bob) = bob",
    ),
];

const PACKAGES: &[(&str, &str)] = &[
    (
        "an interrupted dpkg is finished",
        "mkdir -p half/DEBIAN half/opt; touch half/opt/half
        echo '[ -e /run/once ] || { touch /run/once; kill -9 $PPID; }' >half/DEBIAN/postinst
        cp half/DEBIAN/postinst half/DEBIAN/postrm; deb half 1
        not dpkg --install half1.deb; apply 'pkg: [{name: bash}]'; test -z \"$(dpkg --audit)\"
        rm /run/once; not dpkg --remove half; apply 'pkg: [{name: half}]'; test -e /opt/half",
    ),
    (
        "two edits that each precede a package do not wait for each other",
        r#"edge() { echo "{from: {kind: line, name: /etc/$1.seed}, to: {kind: pkg, name: $1}}"; }
        apply 'line: [{name: /etc/sed.seed, content: a}, {name: /etc/tar.seed, content: a}]' \
            "$(printf 'pkg: [{name: sed}, {name: tar}]\nedges: ')[$(edge sed), $(edge tar)]""#,
    ),
    (
        "a failed update is repeated",
        "echo 'deb [trusted=yes] copy:/srv/late ./' >/etc/apt/sources.list.d/late.list
        apply 'pkg: [{name: bash, state: newest}]'
        mkdir /srv/late; printf 'Package: late\nVersion: 1\n' >/srv/late/Packages
        apply 'pkg: [{name: bash, state: newest}]'; ls /var/lib/apt/lists/*late*",
    ),
    (
        "a service waits for the scripts of its package",
        "unit shop.service '[Service]' Type=oneshot RemainAfterExit=yes ExecStart=true
        serve 'svc: [{name: shop, state: running}]'; mkdir -p shop/DEBIAN
        echo 'systemctl stop shop; until [ -e /run/go ]; do sleep 0.1; done' >shop/DEBIAN/preinst
        deb shop 1; dpkg --install shop1.deb >dpkg.log 2>&1 &
        waits() { quorate status --wide | grep 'waiting for dpkg'; }
        soon waits && state=$(systemctl show -P ActiveState shop); touch /run/go; wait
        test $state = inactive; soon systemctl is-active shop",
    ),
];

const SERVICES: &[(&str, &str)] = &[
    (
        "an umbrella unit is only as healthy as its parts",
        "unit db.service '[Unit]' Wants=db@a.service '[Service]' Type=oneshot \
            RemainAfterExit=yes ExecStart=true
        unit db@.service '[Unit]' PartOf=db.service '[Service]' Type=forking \
            'ExecStart=sh -c \"test -e /run/good && setsid -f sleep 900\"'
        fails db@a.service 'svc: [{name: db, state: running}]'
        touch /run/good; serve 'svc: [{name: db, state: running}]'
        systemctl stop db@a; soon systemctl is-active db@a",
    ),
    (
        "a service stops by its alias, and with its socket",
        "unit dock.socket '[Socket]' ListenStream=/run/dock '[Install]' WantedBy=sockets.target
        unit dock.service '[Service]' 'ExecStart=sleep 900' '[Install]' Alias=dockd.service \
            WantedBy=multi-user.target
        systemctl enable --now dock.socket dock
        for round in enabled disabled; do
            systemctl start dock; apply 'svc: [{name: dockd, state: stopped, startup: disabled}]'
            not systemctl is-active dock dock.socket; not systemctl is-enabled dock.socket
        done",
    ),
    (
        "a unit with only Also= is enabled and disabled",
        "unit also.service '[Service]' ExecStart=true '[Install]' Also=dock.socket
        apply 'svc: [{name: also, startup: enabled}]'; systemctl is-enabled dock.socket
        apply 'svc: [{name: also, startup: disabled}]'; not systemctl is-enabled dock.socket",
    ),
    (
        "an init script is enabled, and asked for its daemon",
        "printf '%s\n' '#!/bin/sh' '### BEGIN INIT INFO' '# Provides: elder' \
            '# Default-Start: 2 3 4 5' '# Default-Stop: 0 1 6' '### END INIT INFO' \
            'case $1 in start) touch /run/e.pid;; status) test -e /run/e.pid;; esac' \
            >/etc/init.d/elder
        chmod +x /etc/init.d/elder; systemctl daemon-reload
        for round in new dead; do
            apply 'svc: [{name: elder, state: running, startup: enabled}]'; rm /run/e.pid
        done
        systemctl is-enabled elder",
    ),
    (
        "a service stops before its unit file goes",
        "unit old.service '[Service]' RemainAfterExit=yes ExecStart=true 'ExecStop=touch /run/end'
        systemctl start old
        apply 'file: [{name: /etc/systemd/system/old.service, state: absent}]' \
            'svc: [{name: old, state: stopped}]'
        test -e /run/end",
    ),
    (
        "the agent restarts and stops below a service that needs it",
        "unit app.service '[Unit]' Requires=quorate.service After=quorate.service '[Service]' \
            Type=oneshot RemainAfterExit=yes ExecStart=true 'ExecStop=sleep 1'
        serve 'svc: [{name: app, state: running}]'
        timeout 60 systemctl restart quorate; soon settled
        timeout 60 systemctl stop quorate; not systemctl is-active quorate app",
    ),
    (
        "a command can restart the agent",
        r#"cmd='touch /run/asked; systemctl restart quorate'
        serve "exec: [{name: x, shell: /bin/sh, cmd: '$cmd', creates: /run/asked}]"
        test -e /run/asked"#,
    ),
    (
        "a job has a home, and its background work ends",
        r#"cmd='(sleep 0.3; echo $HOME $LOGNAME >>/run/job) &'
        apply "cron: [{name: job, time: '2099-01-01', cmd: '$cmd'}]"
        systemctl start job; soon grep -x '/root root' /run/job"#,
    ),
    (
        "a new schedule does not run the job",
        r#"at() { apply "cron: [{name: due, accuracysec: 1us, cmd: 'true', $1}]"; }
        at 'time: 2099-01-01, persistent: true'
        touch -d 2020-01-01 /var/lib/systemd/timers/stamp-due.timer; systemctl restart due.timer
        at 'time: yearly, persistent: true'
        test -z "$(systemctl show -P LastTriggerUSec due.timer)"
        at 'trigger: OnBootSec, time: 1s'
        not systemctl is-active due.timer; systemctl is-enabled due.timer"#,
    ),
];

/// The last script begins a shutdown.
const SYSTEM: &[(&str, &str)] = &[
    (
        "a sysctl wins against a later file",
        "echo vm/swappiness=1 >/etc/sysctl.d/99-zz.conf
        apply 'sysctl: [{name: vm.swappiness, value: 7, runtime: false}]'
        /usr/lib/systemd/systemd-sysctl --cat-config | grep ^vm.swappiness | tail -1 | grep 7",
    ),
    (
        "another type and a read-only file system fail, and stay",
        r#"data() { echo "mount: [{name: /srv/data, device: tmpfs, type: $1}]"; }
        apply "$(data tmpfs)"; fails 'correct `type`' "$(data tmpsf)"; not grep tmpsf /etc/fstab
        mount -o remount,ro /srv/data; fails read-only "$(data tmpfs)"; findmnt -O ro /srv/data"#,
    ),
    (
        "files and homes wait for a mount of fstab",
        "umount /srv/data
        serve 'file: [{name: /srv/data/f, content: x}]' 'user: [{name: eve, homedir: /srv/data/e}]'
        test -z \"$(ls /srv/data)\"; mount /srv/data; soon ls /srv/data/f /srv/data/e",
    ),
    (
        "a slow mount comes before a home, and its daemon outlives the agent",
        "printf '%s\n' '#!/bin/sh' 'sleep 1; mount -i -t tmpfs $1 $2' \
            'setsid -f sleep 901 >/dev/null 2>&1' >/sbin/mount.slow; chmod +x /sbin/mount.slow
        serve 'mount: [{name: /srv/h, device: h, type: slow}]' \
            'user: [{name: joe, homedir: /srv/h/joe}]'
        systemctl stop quorate; pgrep -fx 'sleep 901'; ls /srv/h/joe",
    ),
    (
        "nothing is mounted during a shutdown",
        "unit slow.service '[Unit]' After=quorate.service '[Service]' RemainAfterExit=yes \
            ExecStart=true 'ExecStop=sleep 900' TimeoutStopSec=900
        serve 'mount: [{name: /srv/n, device: tmpfs, type: tmpfs, options: {_netdev: true}}]'
        systemctl daemon-reload; systemctl start slow
        systemctl --no-block start halt.target --job-mode replace-irreversibly
        soon journalctl -u quorate --grep 'the host shuts down'; not findmnt /srv/n",
    ),
];

#[test]
fn engine_converged_server_works_despite_its_past() {
    let node = Nodes::with_packages(&["openssh-server"]);
    node.run_all(PRELUDE, &[ACCESS, PACKAGES, SERVICES, SYSTEM].concat());
}
