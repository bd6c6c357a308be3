# shellcheck shell=sh
# A changed file of a running service gets a warning, unless something refreshes the service.
mkdir -p acme-server/DEBIAN acme-server/etc/store acme-server/etc/logrotate.d acme-server/usr/lib/systemd/system
touch acme-server/etc/store/main.conf acme-server/etc/logrotate.d/acme /srv/acme.env
printf '%s\n' '[Service]' Type=oneshot RemainAfterExit=yes EnvironmentFile=/srv/acme.env \
    'ExecStart=/bin/true --config=/srv/acme.ini' ExecReload=/bin/true >acme-server/usr/lib/systemd/system/acmed.service
deb acme-server 1 '' ''
dpkg --install acme-server1.deb
systemctl daemon-reload
systemctl start acmed

graph() {
    printf 'language: 3\ngraph: g\ngone: forget\nresources:\n'
    printf '  %s\n' "$@"
}
change() {
    apply "svc: [{name: acmed, state: running, $2}]" "exec: [{name: 'true', refreshonly: true}]" 'file:' \
        "- {name: /etc/store/main.conf, content: 'a=$1'}" "- {name: /srv/acme.ini, content: 'a=$1'}" \
        "- {name: /srv/acme.env, content: 'a=$1'}" "- {name: /etc/logrotate.d/acme, content: '#$1'}" \
        "- {name: /etc/store/other.conf, content: 'a=$1', notify: 'exec[true]'}"
}
change 1 ''
grep -F 'config: [/etc/store/main.conf]' log
grep -F 'config: [/srv/acme.ini]' log
grep 'config: ./srv/acme.env.*refresh: restart' log
test "$(grep -c 'nothing refreshes' log)" = 3

change 2 'config: [/etc/store/main.conf, /srv/acme.ini, /srv/acme.env]'
not grep 'nothing refreshes' log
change 3 'refresh: none'
not grep 'nothing refreshes' log
