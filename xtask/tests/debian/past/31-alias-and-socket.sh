# shellcheck shell=sh
# A service stops by its alias, and with its socket.
unit dock.socket '[Socket]' ListenStream=/run/dock '[Install]' WantedBy=sockets.target
unit dock.service '[Service]' 'ExecStart=sleep 900' '[Install]' Alias=dockd.service WantedBy=multi-user.target
systemctl enable --now dock.socket dock
for _ in enabled disabled; do
    systemctl start dock
    apply 'svc: [{name: dockd, state: stopped, startup: disabled}]'
    not systemctl is-active dock dock.socket
    not systemctl is-enabled dock.socket
done
