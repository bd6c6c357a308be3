# shellcheck shell=sh
# A service waits for the scripts of its package.
unit shop.service '[Service]' Type=oneshot RemainAfterExit=yes ExecStart=true
serve 'svc: [{name: shop, state: running}]'
mkdir -p shop/DEBIAN
echo 'systemctl stop shop; until [ -e /run/go ]; do sleep 0.1; done' >shop/DEBIAN/preinst
deb shop 1

dpkg --install shop1.deb >dpkg.log 2>&1 &
waits() { quorate status --wide | grep 'waiting for dpkg'; }
soon waits && state=$(systemctl show -P ActiveState shop)
touch /run/go
wait
test "$state" = inactive
soon systemctl is-active shop
