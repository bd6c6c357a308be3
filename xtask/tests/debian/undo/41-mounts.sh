# shellcheck shell=sh
# A mount goes unless it is busy or has files, and old options return.
mkdir /srv/old
echo 'tmpfs /srv/old tmpfs size=2m 0 0' >>/etc/fstab
mount /srv/old
apply 'mount:' '- for_each: [busy, full, old]' '  name: /srv/{{ item }}' '  device: tmpfs' \
    '  type: tmpfs' '  options: {size: 1m, noexec: true}' \
    'file: [{name: /srv/busy/f, content: x}]'
touch /srv/full/data
systemd-run -u busy --service-type exec -p WorkingDirectory=/srv/busy sleep 900

fails 'undo[mount[/srv/busy]] failed'
grep 'kept: a tmpfs with files' log

systemctl stop busy
apply
not findmnt /srv/busy
not grep busy /etc/fstab
ls /srv/full/data
findmnt /srv/old | grep -v noexec | grep size=2048k
