# shellcheck shell=sh disable=SC2016
# Boots Debian with its own kernel and a permissive SELinux under QEMU, and cuts its power during a deploy. The guest reaches no network.
# Needs root, an empty directory, and the variables CLONE, AGENT, ETCD and PORT.
set -eu
PATH=$PATH:/usr/sbin:/sbin

guest() {
    ssh -F none -i key -p "$PORT" -o BatchMode=yes -o StrictHostKeyChecking=accept-new -o UserKnownHostsFile=known_hosts \
        -o LogLevel=error -o ConnectTimeout=20 -o ServerAliveInterval=20 root@127.0.0.1 "$@"
}

# Repeats a command in the guest until it succeeds.
await() {
    end=$(($(date +%s) + 600))
    until guest "$1" >answer 2>&1; do
        [ "$(date +%s)" -lt "$end" ] || { echo "waited in vain for: $1"; tail -n 30 answer console.log; exit 1; }
        sleep 2
    done
}

boot() {
    qemu-system-x86_64 -accel tcg -smp 1 -m 1024 -nodefaults -display none -serial file:console.log \
        -kernel root/boot/vmlinuz-* -initrd root/boot/initrd.img-* -append 'root=/dev/vda rw console=ttyS0 mitigations=off security=selinux' \
        -drive file=root.img,format=raw,if=virtio -drive file=data.img,format=raw,if=virtio -device virtio-rng-pci \
        -nic "user,model=virtio-net-pci,restrict=on,hostfwd=tcp:127.0.0.1:$PORT-:22" &
    qemu=$!
    await true
}

lose_power() {
    kill -9 "$qemu"
    wait "$qemu" || true
}

# Writes the site with version $1 of its files. With $2, it also has a key.
site() {
    guest 'mkdir -p site && cat >site/site.yaml' <<SITE
language: 3
graph: guest
gone: remove
vars: {names: [$(seq -s , 200)]}
resources:
  mount: [{name: /data, device: /dev/vdb, type: xfs}]
  sysctl: [{name: vm.swappiness, value: "1$1"}]
  cron: [{name: tick, time: daily, cmd: /bin/true}]
  line: [${2:+"{name: bob, file: /etc/admins, content: bob}"}]
  file:
  - {name: "/data/f{{ item }}", for_each: "{{ names }}", content: "v$1\\n"}
  - {name: /etc/aliases, content: "v$1\\n", notify: "exec[compile]"}
  - {name: /etc/ssh/ssh_host_new_key, content: x, mode: "0600"}
  - {name: /var/www/cgi-bin/run, content: x, parents: true}
  exec:
  - {name: slow, shell: /bin/sh, cmd: "echo v$1; while test -e /run/busy; do sleep 1; done", before: "exec[compile]"}
  - {name: compile, cmd: cp /etc/aliases /etc/aliases.db, refreshonly: true}
SITE
}

# Checks that the guest is as version $1 of the site says.
check() {
    await "quorate status --json | grep -q '\"converged\": *true' && quorate status && grep -qx v$1 /etc/aliases.db"
    guest "set -e; findmnt /data; systemctl is-active tick.timer; [ \$(sysctl -n vm.swappiness) = 1$1 ]
        [ \$(grep -lx v$1 /data/f* | wc -l) = 200 ]; [ -z \"\$(find /etc /data /var/lib/quorate -name '.quorate-*')\" ]"
}

# Debian 13 has a C library that is new enough for an agent from Debian or Ubuntu 24.04.
"$CLONE/.ci/debian-tree" trixie root --variant=apt \
    --include=linux-image-cloud-amd64,systemd-sysv,udev,dbus,openssh-server,xfsprogs,iproute2,procps \
    --include=selinux-policy-default,policycoreutils
ssh-keygen -q -t ed25519 -N '' -f key
install -D -m 600 key.pub root/root/keys
echo 'AuthorizedKeysFile keys' >root/etc/ssh/sshd_config.d/keys.conf
install -s "$AGENT" root/usr/bin/quorate
install "$ETCD" root/usr/bin/etcd
echo g1 >root/etc/hostname
echo '127.0.0.1 localhost g1' >root/etc/hosts
: >root/etc/resolv.conf
echo '/dev/vda / auto defaults 0 0' >root/etc/fstab
printf '[Match]\nName=e*\n[Network]\nAddress=10.0.2.15/24\nGateway=10.0.2.2\nLinkLocalAddressing=no\n' >root/etc/systemd/network/lan.network
chroot root systemctl -q enable systemd-networkd
chroot root systemctl -q mask apt-daily.timer apt-daily-upgrade.timer
chroot root setfiles -m /etc/selinux/default/contexts/files/file_contexts /
mkfs.ext4 -q -d root root.img 2G
truncate -s 400M data.img

trap lose_power EXIT
boot
guest 'mkfs.xfs -q /dev/vdb && mkdir /data && quorate init --no-auth'
site 1 key
guest 'quorate deploy site/ --wait 600'
check 1
echo "the site is applied"
guest 'selinuxenabled && ! restorecon -Rnv /etc/ssh/ssh_host_new_key /etc/aliases /etc/admins /var/www | grep .'
echo "new files have the labels of the policy"

first=$(guest cat /proc/sys/kernel/random/boot_id)
guest 'quorate host reboot --on g1 --allow-gap' || true
await "! grep -q $first /proc/sys/kernel/random/boot_id"
check 1
echo "the host is back after a reboot"

# The power fails while files are being replaced, and a refresh waits. Other programs commit the journals.
site 2
guest 'touch /run/busy; quorate deploy site/ --wait 0 || [ $? = 6 ]
    until grep -q v2 /data/f*; do sleep 0.1; done; for d in /data /etc; do echo >$d/other; sync $d/other; done'
lose_power
mkdir data
unshare -m sh -ec 'mount -o loop data.img data; [ "$(grep -lxE "v1|v2" data/f* | wc -l)" = 200 ]; umount data'
boot
check 2
guest '! test -e /etc/admins'
echo "the deploy is finished after a power loss"
