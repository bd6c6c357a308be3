# shellcheck shell=sh
# A command gets the groups of its user only on request.
useradd --groups adm reader
apply "exec: [{name: 'id -Gn | grep -w adm', shell: /bin/sh, user: reader, supplementary_groups: true}]"
apply "exec: [{name: 'id -Gn | grep -x reader', shell: /bin/sh, user: reader}]"
