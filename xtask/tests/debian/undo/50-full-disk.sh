# shellcheck shell=sh
# A full disk undoes nothing.
mount -t tmpfs -o size=1m,mode=700 tmpfs state
apply 'file: [{name: "/srv/f{{ item }}", content: x, mode: "0600", for_each: [1,2,3,4,5,6,7,8]}]'
not cat /dev/zero >state/filler
apply || true
grep 'cannot write the ledger' log
ls /srv/f1 /srv/f8

rm state/filler
apply
not ls /srv/f1
not ls /srv/f8
