# shellcheck shell=sh
# An init script is enabled, and asked for its daemon.
cat >/etc/init.d/elder <<'END'
#!/bin/sh
### BEGIN INIT INFO
# Provides: elder
# Default-Start: 2 3 4 5
# Default-Stop: 0 1 6
### END INIT INFO
case $1 in start) touch /run/e.pid;; status) test -e /run/e.pid;; esac
END
chmod +x /etc/init.d/elder
systemctl daemon-reload
for _ in new dead; do
    apply 'svc: [{name: elder, state: running, startup: enabled}]'
    rm /run/e.pid
done
systemctl is-enabled elder
