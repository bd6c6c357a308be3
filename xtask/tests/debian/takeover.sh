# shellcheck shell=sh
# A site takes over a server with a past. Each step compares the harm that the plan announces with
# what sshd, sudo, apt and the application do afterwards. The test calls one function at a time.
hand=/etc/apt/sources.list.d/hand.list

# A reload only sends sshd a signal, and sshd then closes its port for a moment. So a login counts
# only if sshd has let the user in, or has denied that.
try_login() {
    login k "$1" >answer 2>&1
    login_status=$?
    [ $login_status != 255 ] || grep -q 'Permission denied' answer
}

# Prints all that works on the server.
judge() {
    for user in root ann carl dora eve; do
        soon try_login $user || echo "sshd does not answer $user"
        if [ "$login_status" = 0 ]; then echo "$user logs in"; fi
        if [ $user != root ] && runuser -u $user -- sudo -n id >/dev/null; then echo "$user has sudo"; fi
    done
    if apt-get -qq update --error-on=any >/dev/null; then echo 'apt works'; fi
    if systemctl is-active --quiet shop; then echo 'shop runs'; fi
    dpkg-query --show --showformat "tool \${Version}\n" tool
    /srv/shop/run
}

# `step ANNOUNCED HAPPENED WORDS...` plans and runs `quorate deploy WORDS`. The first two are sorted
# lists, with `;` after each item. The details in brackets are left out; the file `plan` has them.
step() {
    announced=$1 happened=$2
    shift 2
    judge 2>/dev/null | sort >before
    quorate deploy "$@" --dry-run >log 2>&1
    not grep guess log
    cp log plan
    test "$(grep -E '^(stops|removes|restores) ' log | tr -s ' ' | sed 's/ on h1$//; s/ (.*//' | sort | tr '\n' ';')" = "$announced"
    code=$(sed -n 's/.*--confirm \([0-9a-f]*\).*/--confirm=\1/p' log)
    if [ -n "$announced" ]; then
        not quorate deploy "$@" </dev/null >log 2>&1
        grep 'needs confirmation' log
    fi
    quorate deploy "$@" ${code:+"$code"} --wait 2m </dev/null >log 2>&1
    judge 2>/dev/null | sort >after
    test "$({ comm -13 before after | sed 's/^/+/' && comm -23 before after | sed 's/^/-/'; } | tr '\n' ';')" = "$happened"
}

# Each file in parts/ has one resource, and its name starts with the kind.
declare_as() { echo "  - {$2}" >"parts/$1"; }
write_site() {
    printf 'language: 3\ngraph: g\nconfirm: true\nresources:\n  noop: [{name: n}]\n' >site/site.yaml
    for kind in $(find parts -type f -printf '%f\n' | cut -d- -f1 | sort -u); do
        echo "  $kind:"
        cat parts/"$kind"-*
    done >>site/site.yaml
}
deploy() {
    write_site
    step "$1" "$2" --again site/
}
drop() {
    rm "parts/$1"
    deploy "$2" "$3"
}

set_up() {
    touch log
    apt-get -qy -o Dpkg::Options::=--force-unsafe-io install --no-install-recommends openssh-server sudo >/dev/null
    echo 'PerSourcePenalties no' >/etc/ssh/sshd_config.d/patient.conf
    systemctl restart ssh
    ssh-keygen -q -t ed25519 -N '' -f k
    install -D -m 600 k.pub .ssh/authorized_keys
    for user in ann carl dora eve; do
        useradd -m -s /bin/bash -p "\$6\$salt\$$user" $user
        install -D -m 644 k.pub /home/$user/.ssh/authorized_keys
    done
    usermod -G sudo dora
    for user in ann carl eve; do echo "$user ALL=(ALL) NOPASSWD: ALL" >/etc/sudoers.d/$user; done
    echo '%sudo ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/group

    mkdir -p tool/DEBIAN /srv/vendor /srv/shop parts site
    for version in 1 2; do
        printf 'Package: tool\nVersion: %s\nArchitecture: all\nMaintainer: a\nDescription: a\n' $version >tool/DEBIAN/control
        dpkg-deb --build tool /srv/vendor/tool$version.deb
        REPOSITORY=/srv/vendor repo-add /srv/vendor/tool$version.deb
        mkdir shop$version
        printf '#!/bin/sh\necho "shop %s with %s"\n' $version "\$(cat /srv/shop/conf)" >shop$version/run
        chmod +x shop$version/run
        echo defaults >shop$version/conf
        tar -cf /srv/shop$version.tar -C shop$version .
    done
    echo 'deb [trusted=yes allow-insecure=yes] copy:/srv/vendor ./' >$hand
    apt-get -qq update
    apt-get -qy install tool=1
    tar -xf /srv/shop1.tar -C /srv/shop
    echo edits >/srv/shop/conf
    unit shop.service '[Service]' 'ExecStart=sleep infinity'
    systemctl start shop
    quorate init --no-auth --ideal-cluster-size 1
}

adopt_and_tighten() {
    declare_as user-carl 'name: carl, shell: /bin/bash'
    declare_as user-dora 'name: dora, shell: /bin/bash, groups: [sudo]'
    for user in carl eve; do
        declare_as file-$user "name: /etc/sudoers.d/$user, content: \"$user ALL=(ALL) NOPASSWD: ALL\\\\n\""
    done
    declare_as pkg-tool "name: tool, state: '1'"
    declare_as svc-ssh 'name: ssh, state: running'
    declare_as svc-shop 'name: shop, state: running'
    deploy '' ''

    declare_as user-dora "name: dora, shell: /usr/sbin/nologin, password: '!', groups: [], membership: inclusive"
    declare_as file-eve 'name: /etc/sudoers.d/eve, content: "eve ALL=NOPASSWD: /bin/ls\\n"'
    declare_as setting-root "name: PermitRootLogin, file: /etc/ssh/sshd_config, value: 'no'"
    closed='-dora has sudo;-dora logs in;-eve has sudo;-root logs in;'
    deploy '' "$closed"
    step 'restores an older ssh setting: setting[PermitRootLogin];restores an older sudo rule: file[/etc/sudoers.d/eve];restores earlier access: user[dora];' \
        "$(echo "$closed" | tr - +)" rollback
    grep -F "dora:\$6\$salt\$dora:" /etc/shadow
    deploy '' "$closed"
}

upgrade() {
    declare_as pkg-tool "name: tool, state: '2'"
    declare_as repository-vendor "name: vendor, url: 'copy:/srv/vendor', suites: ./, options: {Trusted: 'yes'}"
    declare_as file-hand "name: $hand, state: absent"
    declare_as archive-shop 'name: /srv/shop/, source: /srv/shop2.tar, once: [conf]'
    newer='+shop 2 with edits;+tool 2;-shop 1 with edits;-tool 1;'
    deploy '' "$newer"
    step '' '+shop 1 with edits;+tool 1;-shop 2 with edits;-tool 2;' rollback
    test -e $hand
    deploy '' "$newer"

    declare_as pkg-tool "name: tool, state: '2', allowdowngrade: false"
    deploy '' ''
    quorate deploy rollback 3 --dry-run >log 2>&1
    grep 'pkg.tool.: there is no way back.*would downgrade' log
    declare_as pkg-tool "name: tool, state: '2', allowdowngrade: true"
    deploy '' ''

    # The vendor withdraws the old version.
    rm /srv/vendor/index/tool_1_all
    REPOSITORY=/srv/vendor repo-add /srv/vendor/tool2.deb
    apt-get -qq update
    quorate deploy rollback 3 --dry-run >log 2>&1
    grep 'pkg.tool.: there is no way back: no package source' log
}

drop_access() {
    drop user-dora '' ''
    grep -F 'user[dora]: its password stays locked' log
    drop user-carl '' ''
    grep 'user.carl.: the account stays open.*state: absent' log
    drop file-carl '' ''
    grep 'sudoers.d/carl.: a sudo rule stays.*state: absent' log
    drop file-eve 'restores an older sudo rule: file[/etc/sudoers.d/eve];' '+eve has sudo;'
    grep -F 'eve ALL=(ALL) NOPASSWD: ALL` returns' plan
    grep -F 'forget: ["file[/etc/sudoers.d/eve]"]' plan
    not grep 'a sudo rule stays' plan
    drop setting-root 'restores an older ssh setting: setting[PermitRootLogin];' '+root logs in;'
    grep -F 'PermitRootLogin no` goes' plan
}

drop_the_rest() {
    drop archive-shop 'restores an older release: archive[/srv/shop/];' '+shop 1 with edits;-shop 2 with edits;'
    for part in svc-shop svc-ssh pkg-tool file-hand repository-vendor; do
        drop $part '' ''
    done

    # The ledger still has what dora had before the deploy that has locked her account.
    quorate deploy rollback 1 --dry-run >log 2>&1
    grep '^restores .*user.dora' log
}

drop_fields() {
    unit worker.service '[Service]' 'ExecStart=sleep infinity' '[Install]' 'WantedBy=multi-user.target'
    declare_as svc-worker 'name: worker, state: running, startup: enabled'
    declare_as pkg-tool 'name: tool, hold: true'
    declare_as user-daemon 'name: daemon, groups: [users]'
    deploy '' ''

    rm parts/svc-worker
    write_site
    quorate plan site/ >log 2>&1
    grep -F 'stops     svc[worker] (it no longer starts at boot)' log
    grep -F 'forget: ["svc[worker]"]' log

    declare_as svc-worker 'name: worker, state: running'
    declare_as pkg-tool 'name: tool'
    rm parts/user-daemon
    original='restores the state from before quorate:'
    deploy "$original pkg[tool];$original svc[worker];" ''

    declare_as user-daemon 'name: daemon, groups: [users]'
    deploy 'restores earlier access: user[daemon];' ''
    grep -F 'it joins users again' plan
}

drop_the_last_administrator() {
    rm .ssh/authorized_keys /home/*/.ssh/authorized_keys
    declare_as user-fay 'name: fay, shell: /bin/bash, groups: [adm, sudo, users]'
    deploy '' ''
    install -D -m 644 k.pub /home/fay/.ssh/authorized_keys
    groups=$(id fay)

    rm parts/user-fay
    write_site
    not quorate deploy --again --wait 2m site/ >log 2>&1
    grep 'would lock out root or the only administrator' log
    test "$(id fay)" = "$groups"
}
