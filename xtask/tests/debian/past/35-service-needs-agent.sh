# shellcheck shell=sh
# The agent restarts and stops below a service that needs it.
unit app.service '[Unit]' Requires=quorate.service After=quorate.service \
    '[Service]' Type=oneshot RemainAfterExit=yes ExecStart=true 'ExecStop=sleep 1'
serve 'svc: [{name: app, state: running}]'
timeout 60 systemctl restart quorate
soon settled
timeout 60 systemctl stop quorate
not systemctl is-active quorate app
