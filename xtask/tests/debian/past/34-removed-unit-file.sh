# shellcheck shell=sh
# A service stops before its unit file goes.
unit old.service '[Service]' RemainAfterExit=yes ExecStart=true 'ExecStop=touch /run/end'
systemctl start old
apply 'file: [{name: /etc/systemd/system/old.service, state: absent}]' 'svc: [{name: old, state: stopped}]'
test -e /run/end
