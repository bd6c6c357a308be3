#!/bin/bash
# Takes one measurement inside a node, so that the time of the container engine does not count.
#
#   measure.sh run COMMAND...   prints the command's microseconds, and the KiB of its largest process
#   measure.sh start            kills nginx; prints the microseconds from `systemctl start` until it runs
#   measure.sh repair           kills nginx; prints the microseconds until the agent has made it run
#   measure.sh state            prints what the task has set up
set -euo pipefail

now() { began=${EPOCHREALTIME/./}; }
started() { date +%s%6N --date "$(systemctl show --timestamp us+utc --value --property ActiveEnterTimestamp nginx)"; }

case $1 in
run)
    shift
    now
    /usr/bin/time --format %M --output /run/peak "$@" >/run/output 2>&1 || { cat /run/output; exit 1; }
    echo "$((${EPOCHREALTIME/./} - began)) $(</run/peak)"
    ;;
start | repair)
    mapfile -t processes < <(pgrep --exact nginx)
    now
    kill -KILL "${processes[@]}"
    # Questions to systemd would slow down the repair. The pause also keeps the starts below systemd's limit of five in 10 s.
    sleep 3
    if [ "$1" = start ]; then
        now
        systemctl start nginx
    fi
    until [ "$(started)" -gt "$began" ]; do sleep 1; done
    echo "$(($(started) - began))"
    ;;
state)
    files=(/etc/nginx/conf.d/* /etc/haproxy/haproxy.cfg /var/www/html/* /etc/motd)
    stat --format '%n %U:%G %a' "${files[@]}"
    sha256sum "${files[@]}"
    for user in deploy app; do
        getent passwd $user | cut --delimiter : --fields 1,6,7
        id --name --groups $user
    done
    systemctl is-enabled nginx haproxy
    # haproxy passes requests on only after its own check of nginx.
    until wget -q -O - http://127.0.0.1:8000/health.html 2>/dev/null; do sleep 0.2; done
    ;;
esac
