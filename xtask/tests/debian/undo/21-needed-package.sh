# shellcheck shell=sh
# A package stays if it was there, or if another one needs it.
apply 'pkg: [{name: nginx-common}, {name: sed, hold: true}]'
apt-get -qy install nginx >/dev/null
apply
grep 'kept: needed by nginx' log
nginx -t
test -z "$(apt-mark showhold)"
