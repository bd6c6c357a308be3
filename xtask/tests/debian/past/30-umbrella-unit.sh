# shellcheck shell=sh
# An umbrella unit is only as healthy as its parts.
unit db.service '[Unit]' Wants=db@a.service '[Service]' Type=oneshot RemainAfterExit=yes ExecStart=true
unit db@.service '[Unit]' PartOf=db.service '[Service]' Type=forking 'ExecStart=sh -c "test -e /run/good && setsid -f sleep 900"'
fails db@a.service 'svc: [{name: db, state: running}]'
touch /run/good
serve 'svc: [{name: db, state: running}]'
systemctl stop db@a
soon systemctl is-active db@a
