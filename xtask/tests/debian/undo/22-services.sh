# shellcheck shell=sh
# A service gets its old state, and a new unit goes.
apply 'svc: [{name: ssh, state: stopped, startup: disabled}, {name: app, state: running}]' \
    'file: [{name: /etc/systemd/system/app.service, content: "[Service]\nExecStart=sleep 77"}]'
apply
grep 'enabled, started' log
systemctl is-active ssh
systemctl is-enabled ssh
not pgrep -fx 'sleep 77'
not systemctl cat app
