# shellcheck shell=sh
# A command can restart the agent.
cmd='touch /run/asked; systemctl restart quorate'
serve "exec: [{name: x, shell: /bin/sh, cmd: '$cmd', creates: /run/asked}]"
test -e /run/asked
