# shellcheck shell=sh
# Only failures that are safe to repeat get a retry.
row() { quorate status --wide | grep '^failed' | grep -F " $1 "; }
has_retry() { row "$1" | grep -E '^failed +[0-9]+ ?[a-z]+ +[0-9]'; }
has_no_retry() { row "$1" | grep -E ' - +local '; }

touch log
mkdir -p broken/DEBIAN
printf '#!/bin/sh\nexit 1\n' >broken/DEBIAN/preinst
deb broken 1
serve 'pkg: [{name: broken}]'
has_no_retry 'pkg[broken]'
systemctl stop quorate
serve 'pkg: [{name: not-yet-published}]'
soon has_retry 'pkg[not-yet-published]'
systemctl stop quorate

unit app.service '[Service]' 'ExecStart=/bin/sh -c "test -e /run/database && exec sleep infinity"'
unit migration.service '[Service]' Type=oneshot RemainAfterExit=yes ExecStart=/bin/false
unit works.service '[Service]' 'ExecStart=/bin/sleep infinity' ExecReload=/bin/false
systemctl start works
serve 'svc: [{name: app, state: running}, {name: migration, state: running}, {name: works, state: running}]' \
    'file: [{name: /etc/works/conf, content: x, parents: true}]'
soon has_retry 'svc[app]'
has_no_retry 'svc[migration]'
has_no_retry 'svc[works]'

touch /run/database
soon sh -c 'journalctl --unit quorate | grep -F "svc[app]: works again"'
