# shellcheck shell=sh
# Asks the programs of the server, and prints lines `PROBE=FINDING`. A probe that fails finds nothing.
cd /root || exit
exec 2>/dev/null
as() { ssh -n -i "$1" -o BatchMode=yes -o StrictHostKeyChecking=no -o KexAlgorithms=curve25519-sha256 "$2@127.0.0.1" "$3"; }
get() { curl --silent --max-time 20 "$@"; }

# A reload of nginx ends a moment after systemd has reported it.
for _ in $(seq 100); do
    [ "$(pgrep -cf 'nginx: worker process')" -le "$(nproc)" ] && break
    sleep 0.1
done

echo "admin=$(as admin0 ann 'sudo -n whoami' || as admin1 ann 'sudo -n whoami')"
echo "guest=$(for key in guest0 guest1 guest2; do as $key guest "echo $key"; done | xargs)"
echo "sessions=$(sshd -T | sed -n 's/^maxsessions //p')"
echo "broken=$({ sshd -t || echo sshd; ! command -v nginx >/dev/null || nginx -t || echo nginx; } | xargs)"
echo "nginx=$(get --fail --output /dev/null 127.0.0.1 && echo 200)"
echo "shop=$(get 127.0.0.1:8080)"
echo "app=$(get 127.0.0.1:9000)"
echo "release=$(find /srv/releases -name 'app*' -printf '%f\n' | xargs)"
echo "conf=$(cat /srv/conf/app.conf)"

echo "missing=$(dpkg --verify nginx-common openssh-server sudo | grep '^missing.* /etc/' | xargs)"
echo "checkout=$(cat checkout/app.conf)"
echo "data=$(cat /srv/db/data)"
echo "edits=$(cat /etc/sudoers /home/guest/.ssh/authorized_keys /srv/releases/notes /etc/ssh/sshd_config | grep -c '# by hand')"

# shellcheck disable=SC2094 # The first `status` is no file.
quorate status >status
echo "converged=$(grep -q 'times in a row' status || sed -n 's/^converged *//p' status | cut -d, -f1)"
echo "failed=$(grep -E ' failed: | waits for ' status | tr '\n' ' ')"
