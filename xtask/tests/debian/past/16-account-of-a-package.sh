# shellcheck shell=sh
# An account and a command wait for the package above them, unless the account has a fixed ID.
graph() {
    printf 'language: 3\ngraph: g\ngone: forget\nresources:\n'
    printf '  %s\n' "$@"
}
mkdir -p queue/DEBIAN
printf '%s\n' '#!/bin/sh -e' 'id fixed' 'id queue || useradd --system --shell /bin/false queue' >queue/DEBIAN/postinst
deb queue 1
apply 'pkg: [{name: queue}]' 'user: [{name: queue, groups: adm}, {name: fixed, uid: 4321}]' 'exec: [{name: dpkg -s queue}]'
getent passwd queue | grep /bin/false
id -Gn queue | grep -w adm

# A package that fails holds nothing back.
fails no-such-package 'pkg: [{name: no-such-package}]' 'user: [{name: after-failure}]'
id after-failure
