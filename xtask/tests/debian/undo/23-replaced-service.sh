# shellcheck shell=sh
# A service makes room for the next one, and returns if that one fails. What it needs stays.
service() {
    printf 'file: [{name: /etc/systemd/system/%s.service, content: "[Service]\\nExecStart=%s"}]\n' "$1" "$2"
    echo "  svc: [{name: $1, state: running}]"
}
port='flock -n /run/port sleep 78'
apply "$(service old "$port")"
fails 'svc[old] put back' "$(service new false)"
systemctl is-active old

apply "$(service new "$port")"
systemctl is-active new
not systemctl cat old

apply 'svc: [{name: new, state: running}]'
grep 'kept: needed by svc.new.' log
apply
not systemctl is-active new
