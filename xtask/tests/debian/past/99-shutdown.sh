# shellcheck shell=sh
# Nothing is mounted during a shutdown. No script can follow this one.
unit slow.service '[Unit]' After=quorate.service '[Service]' RemainAfterExit=yes ExecStart=true 'ExecStop=sleep 900' TimeoutStopSec=900
serve 'mount: [{name: /srv/n, device: tmpfs, type: tmpfs, options: {_netdev: true}}]'
systemctl daemon-reload
systemctl start slow
systemctl --no-block start halt.target --job-mode replace-irreversibly
soon journalctl -u quorate --grep 'the host shuts down'
not findmnt /srv/n
