# shellcheck shell=sh
# A new schedule does not run the job.
schedule() { apply "cron: [{name: due, accuracysec: 1us, cmd: 'true', $1}]"; }
schedule 'time: 2099-01-01, persistent: true'
touch -d 2020-01-01 /var/lib/systemd/timers/stamp-due.timer
systemctl restart due.timer
schedule 'time: yearly, persistent: true'
test -z "$(systemctl show -P LastTriggerUSec due.timer)"

schedule 'trigger: OnBootSec, time: 1s'
not systemctl is-active due.timer
systemctl is-enabled due.timer
