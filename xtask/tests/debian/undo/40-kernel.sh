# shellcheck shell=sh
# The kernel and its files get their old values.
# The node's /proc/sys is read-only. So the agent gets its own network and /proc.
touch net
unshare --net=net true
own() { nsenter --net=net unshare --mount-proc --pid --fork "$@"; }
quorate() { own quorate "$@"; }
was() {
    own sysctl net.ipv4.ip_default_ttl
    cat /etc/hostname
    uname -n
    ls /etc /etc/sysctl.d
}
before=$(was)

export QUORATE_HOSTNAME=h1
apply 'sysctl: [{name: net.ipv4.ip_default_ttl, value: 70}]' 'hostname: [{name: new, pretty_hostname: A b}]'
test "$(uname -n)" = new
was | grep "= 70"
apply
test "$(was)" = "$before"
