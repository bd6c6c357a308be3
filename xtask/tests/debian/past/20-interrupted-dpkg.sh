# shellcheck shell=sh
# An interrupted dpkg is finished.
mkdir -p half/DEBIAN half/opt
touch half/opt/half
cat >half/DEBIAN/postinst <<'END'
[ -e /run/once ] || { touch /run/once; kill -9 $PPID; }
END
cp half/DEBIAN/postinst half/DEBIAN/postrm
deb half 1

not dpkg --install half1.deb
apply 'pkg: [{name: bash}]'
test -z "$(dpkg --audit)"

rm /run/once
not dpkg --remove half
apply 'pkg: [{name: half}]'
test -e /opt/half
