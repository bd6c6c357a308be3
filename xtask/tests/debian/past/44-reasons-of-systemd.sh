# shellcheck shell=sh
# The error of a unit that cannot start has systemd's own reason.
sleeps='ExecStart=/bin/sleep 1000'
unit no-variables.service '[Service]' EnvironmentFile=/missing "$sleeps"
unit no-user.service '[Service]' User=missing "$sleeps"
unit typo.service '[Service]' ExecStart=bin/sleep
unit unmet.service '[Unit]' ConditionPathExists=/missing '[Service]' "$sleeps"
unit first.service '[Service]' ExecStartPre=/bin/false "$sleeps"
unit second.service '[Unit]' Requires=first.service After=first.service '[Service]' "$sleeps"

not apply 'svc:' '- {name: no-variables, state: running}' '- {name: no-user, state: running}' \
    '- {name: typo, state: running}' '- {name: unmet, state: running}' '- {name: second, state: running}'
grep 'svc.no-variables. failed.*systemd says: Failed to load environment files' log
grep 'svc.no-user. failed.*systemd says: .*Failed at step USER' log
grep 'svc.typo. failed.*systemd says: .*typo.service:2: .*bin/sleep' log
grep 'svc.unmet. failed.*systemd says: .*ConditionPathExists=/missing' log
grep 'svc.second. failed.*but first.service .*(ExecStartPre)' log
systemctl reset-failed
