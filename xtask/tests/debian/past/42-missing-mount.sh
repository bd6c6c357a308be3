# shellcheck shell=sh
# Files and homes wait for a mount of fstab.
umount /srv/data
serve 'file: [{name: /srv/data/f, content: x}]' 'user: [{name: eve, homedir: /srv/data/e}]'
test -z "$(ls /srv/data)"
mount /srv/data
soon ls /srv/data/f /srv/data/e
