#!/bin/sh
# Makes a disk too small and a service crash, and counts the attempts of a running agent.
set -eux

soon() { timeout 100 sh -c "until $1; do sleep 0.2; done" || { quorate status --wide; exit 1; }; }
serve() {
    printf 'graph: g\nresources:\n' >/root/next.yaml
    printf '  %s\n' "$@" >>/root/next.yaml
    mv /root/next.yaml /etc/quorate/site.yaml
    systemctl start quorate
}
# Waits until the agent has scheduled a retry for this many different times.
retries() {
    : >/root/due
    soon "quorate status --json | grep -o 'next_retry_ms\": *[0-9][0-9]*' >>/root/due
        test \$(sort -u /root/due | wc -l) -ge $1"
}
starts() { wc -l </run/starts; }

# Each write of this size creates a temporary file, which changes the time of the directory.
mkdir -p /srv/data
mount -t tmpfs -o size=1M tmpfs /srv/data
head -c 900K /dev/urandom >/srv/data/ballast
head -c 500K /dev/urandom >/root/copy
serve 'file: [{name: /srv/data/copy, source: /root/copy}]'
retries 1
written=$(stat -c %y /srv/data)
retries 3
test "$(stat -c %y /srv/data)" = "$written"
rm /srv/data/ballast
soon 'cmp /root/copy /srv/data/copy'

cat >/etc/systemd/system/app.service <<'END'
[Unit]
StartLimitIntervalSec=1h
StartLimitBurst=2
[Service]
ExecStart=/bin/sh -c 'echo >>/run/starts; grep good /etc/app.conf && exec sleep infinity'
END
app() {
    serve "file: [{name: /etc/app.conf, content: $1}]" \
        "svc: [{name: app, state: running, config: /etc/app.conf, $2}]"
}
is_limited() { soon 'quorate status --wide | grep "started too often"'; }

app bad ''
is_limited
test "$(starts)" = 2
due=$(quorate status --json | sed -n 's/.*next_retry_ms": *\([0-9][0-9]*\).*/\1/p')
test "$((due / 1000 - $(date +%s)))" -gt 600

# An operator, a changed declaration and a new configuration each get another start.
quorate retry
soon "test \$(wc -l </run/starts) = 4"
is_limited
app bad 'refresh: restart'
soon "test \$(wc -l </run/starts) -ge 5"
is_limited
app good 'refresh: restart'
soon 'systemctl is-active app && quorate status | grep "^converged *yes"'
quorate status
