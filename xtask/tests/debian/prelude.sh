# shellcheck shell=sh
# The start of each script in past/ and undo/. `apply` and `fails` take the lines below `resources`.
case $(uname -n) in
h[1-9]) ;;
*) echo "run this only on a test node" && exit 2 ;;
esac
cd /root || exit

graph() {
    printf 'graph: g\nresources:\n'
    printf '  %s\n' "$@"
}
apply() {
    graph "$@" >site.yaml
    quorate run --prefix /root/state --converged-timeout 0 yaml site.yaml >log 2>&1
}
not() { if "$@"; then return 1; fi; }
fails() {
    text=$1
    shift
    not apply "$@"
    grep -F "$text" log
}
soon() {
    for _ in $(seq 600); do
        "$@" && return
        sleep 0.1
    done >/dev/null 2>&1
    false
}
serve() {
    graph "$@" >/etc/quorate/site.yaml
    systemctl reset-failed
    systemctl restart quorate
    soon settled
}
settled() { quorate status | grep '^converged *yes'; }
unit() {
    name=$1
    shift
    printf '%s\n' "$@" >"/etc/systemd/system/$name"
    systemctl daemon-reload
}
login() { ssh -n -i "$1" -o BatchMode=yes -o StrictHostKeyChecking=no "$2@127.0.0.1" true; }
key() { echo "ssh:authorized_key: [{name: k, user: $2, content: $(cat "$1.pub"), $3}]"; }
deb() {
    printf '%s\n' "Package: $1" "Version: $2" 'Architecture: all' "$3" "$4" | grep . >"$1/DEBIAN/control"
    chmod -R 755 "$1"
    dpkg-deb --build "$1" "$1$2.deb"
    repo-add "$1$2.deb"
    apt-get -qq update
}
trap '[ ! -e log ] || cat log' EXIT
set -x
