# shellcheck shell=bash
# The start of each script here. Facter must not ask a metadata service, and Puppet's daemon must not look for its server.
set -Eeu
[[ $HOSTNAME == h[1-9] ]] || { echo "run this only on a test node"; exit 2; }
empty_mnt() { find /mnt -mindepth 1 -delete; }
export LANG=C.UTF-8
mkdir -p /etc/facter
echo 'facts: {blocklist: [EC2, GCE, az_metadata, cloud]}' >/etc/facter/facter.conf
systemctl -q mask puppet 2>/dev/null
echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/quick
cd "$(mktemp -d)"
empty_mnt
trap 'echo "failed: $BASH_COMMAND"; tail -n 40 log' ERR
trap 'jobs -p | xargs -r kill' EXIT

get() { apt-get -qq install "$@" >log 2>&1; }
once() { quorate run --tmp-prefix --converged-timeout 0 "$@" >log 2>&1; }
agrees() { puppet apply --color=false --detailed-exitcodes "$@" >log 2>&1; }
not() { ! "$@"; }
exits() {
    local code=0
    "${@:2}" >>log 2>&1 || code=$?
    [ "$code" = "$1" ]
}
soon() {
    local end=$((SECONDS + 180))
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < end)) || { echo "not in time: $*"; return 1; }
        sleep 0.3
    done
}
holds() { [ "$(xargs <"$1")" = "$2" ]; }
says() { { "${@:2}" 2>&1 || true; } | grep -q -e "$1"; }
rests() { says '^converged *yes' quorate status; }
