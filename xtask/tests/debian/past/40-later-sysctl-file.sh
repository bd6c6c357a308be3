# shellcheck shell=sh
# A sysctl wins against a later file.
echo vm/swappiness=1 >/etc/sysctl.d/99-zz.conf
apply 'sysctl: [{name: vm.swappiness, value: 7, runtime: false}]'
/usr/lib/systemd/systemd-sysctl --cat-config | grep ^vm.swappiness | tail -1 | grep 7
