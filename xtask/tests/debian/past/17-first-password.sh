# shellcheck shell=sh disable=SC2016
# With `once`, a user's own password stays.
graph() {
    printf 'language: 3\ngraph: g\ngone: forget\nresources:\n'
    printf '  %s\n' "$@"
}
first='$6$salt$first'
apply "user: [{name: newcomer, password: '$first', once: true}]"
getent shadow newcomer | grep -F "$first"
usermod --password '$6$salt$own' newcomer
apply "user: [{name: newcomer, password: '$first', once: true, shell: /bin/bash}]"
getent shadow newcomer | grep -F 'salt$own'
getent passwd newcomer | grep /bin/bash
