# shellcheck shell=sh
# A user with a process is locked out, and can return.
systemd-run --service-type exec --uid ann sleep infinity
fails 'runs as this user' 'user: [{name: ann, state: absent}]'
not login new ann
test "$(id -Gn ann)" = ann
apply 'user: [{name: ann}]'
login new ann
