# shellcheck shell=sh
# A slow mount comes before a home, and its daemon outlives the agent.
cat >/sbin/mount.slow <<'END'
#!/bin/sh
sleep 1; mount -i -t tmpfs $1 $2
setsid -f sleep 901 >/dev/null 2>&1
END
chmod +x /sbin/mount.slow
serve 'mount: [{name: /srv/h, device: h, type: slow}]' 'user: [{name: joe, homedir: /srv/h/joe}]'
systemctl stop quorate
pgrep -fx 'sleep 901'
ls /srv/h/joe
