# shellcheck shell=sh
# An existing user gets a missing home.
useradd -M bob
apply 'user: [{name: bob, homedir: /srv/bob, managehome: true}]'
test "$(stat -c %U /srv/bob)" = bob
