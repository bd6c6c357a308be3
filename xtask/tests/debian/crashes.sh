#!/bin/sh
# Breaks a job and a service under a running agent.
set -eux

soon() { timeout 90 sh -c "until $1; do sleep 0.2; done" || { quorate status; exit 1; }; }
all_healthy() { soon 'quorate status --json | grep -o \"healthy\" | wc -l | grep -x 3'; }
failures() { quorate events --failed | grep -cF "$1" || true; }

# Like many programs, the service exits with an error when it is stopped.
cat >/root/app <<'END'
trap 'exit 143' TERM
sleep 3
until [ -e /run/crash ]; do sleep 0.2; done
echo no database; echo giving up; exit 7
END
cat >/etc/systemd/system/app.service <<'END'
[Unit]
StartLimitIntervalSec=0
[Service]
ExecStart=/bin/sh /root/app
Restart=on-failure
END
# A pipe loses the exit code.
cat >/etc/systemd/system/piped.service <<'END'
[Unit]
StartLimitIntervalSec=0
[Service]
ExecStart=/bin/sh -c 'sh /root/app | cat'
Restart=always
END
cat >/etc/quorate/site.yaml <<'END'
graph: site
resources:
  svc: [{name: app, state: running}, {name: piped, state: running}]
  cron: [{name: dump, time: "2099-01-01", cmd: "echo disk full; test -e /run/room"}]
END
systemctl start quorate
soon 'quorate status | grep "3 ok"'

for count in 1 2; do
    # The second time, the journal lags behind the job's exit.
    [ "$count" = 1 ] || systemctl kill --signal STOP systemd-journald
    systemctl start dump || true
    systemctl kill --signal CONT systemd-journald
    soon "quorate events --failed | grep -c 'dump.service exited with 1' | grep -x $count"
done
quorate status >/root/status
grep 'the last job failed.*disk full' /root/status
systemctl daemon-reload
systemctl daemon-reexec
touch /run/room
systemctl start dump
all_healthy
[ "$(failures 'cron[dump]')" = 2 ]

for _ in 1 2 3; do systemctl restart app piped; sleep 0.2; done
all_healthy
[ "$(failures 'crash loop')" = 0 ]

touch /run/crash
soon 'quorate status | grep "crash loop, and last exited with 7.*no database | giving up"'
soon 'quorate status | grep "piped.service is in a crash loop, and last exited with 0"'
quorate status && exit 1
rm /run/crash
all_healthy
soon 'quorate status'
[ "$(failures 'crash loop')" = 2 ]
