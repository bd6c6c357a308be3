# shellcheck shell=sh
# A package makes room for one that conflicts with it, and returns if that one fails.
for name in mta-old mta-bad mta-new; do
    mkdir -p $name/DEBIAN
    [ $name != mta-bad ] || printf '#!/bin/sh\nfalse\n' >$name/DEBIAN/postinst
    deb $name 1 'Provides: mta' 'Conflicts: mta'
done
installed() { dpkg-query -W -f '${db:Status-Status} ${Package}\n' 'mta-*' | grep ^installed | cut -d ' ' -f 2; }

apply 'pkg: [{name: mta-old}]'
fails 'no package source has' 'pkg: [{name: mta-typo}]'
test "$(installed)" = mta-old
fails 'pkg[mta-old] put back' 'pkg: [{name: mta-bad}]'
test "$(installed)" = mta-old
apply 'pkg: [{name: mta-new}]'
test "$(installed)" = mta-new
apply
