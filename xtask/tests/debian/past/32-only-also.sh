# shellcheck shell=sh
# A unit with only Also= is enabled and disabled.
unit also.service '[Service]' ExecStart=true '[Install]' Also=dock.socket
apply 'svc: [{name: also, startup: enabled}]'
systemctl is-enabled dock.socket
apply 'svc: [{name: also, startup: disabled}]'
not systemctl is-enabled dock.socket
