# shellcheck shell=sh
# Another type and a read-only file system fail, and stay.
data() { echo "mount: [{name: /srv/data, device: tmpfs, type: $1}]"; }
apply "$(data tmpfs)"
fails "correct \`type\`" "$(data tmpsf)"
not grep tmpsf /etc/fstab

mount -o remount,ro /srv/data
fails read-only "$(data tmpfs)"
findmnt -O ro /srv/data
