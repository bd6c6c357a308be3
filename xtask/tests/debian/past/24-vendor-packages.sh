# shellcheck shell=sh
# A package waits for its source, and a file replaces it with another version.
mkdir -p tool/DEBIAN /srv/vendor
for version in 1 2; do
    printf '%s\n' 'Package: tool' "Version: $version" 'Architecture: all' >tool/DEBIAN/control
    dpkg-deb --build tool "/srv/vendor/$version.deb"
done
{
    dpkg-deb --field /srv/vendor/1.deb
    echo "Filename: 1.deb"
    echo "Size: $(wc -c </srv/vendor/1.deb)"
    echo "SHA256: $(sha256sum </srv/vendor/1.deb | cut -c -64)"
} >/srv/vendor/Packages
installed() { test "$(dpkg-query --show --showformat "\${Version}" tool)" = "$1"; }

fails 'tool waits for repository[vendor]' 'pkg: [{name: tool}]' 'repository: [{name: vendor, url: "file:/srv/typo", suites: ./}]'
not test -e /etc/apt/sources.list.d/vendor.sources
apply 'pkg: [{name: tool}]' 'repository: [{name: vendor, url: "file:/srv/vendor", suites: ./, options: {Trusted: "yes"}}]'
installed 1
fails Conflicting 'repository: [{name: twin, url: "file:/srv/vendor", suites: ./, options: {Trusted: "no"}}]'
not test -e /etc/apt/sources.list.d/twin.sources
apply 'pkg: [{name: tool, source: /srv/vendor/2.deb}]' 'repository: [{name: vendor, state: absent}]'
installed 2
not test -e /etc/apt/sources.list.d/vendor.sources
fails allowdowngrade 'pkg: [{name: tool, source: /srv/vendor/1.deb, allowdowngrade: false}]'
fails tool 'pkg: [{name: other, source: /srv/vendor/1.deb}]'
installed 2

# A new key counts as a change of its source.
echo 'deb [trusted=yes signed-by=/srv/vendor/key.asc] file:/srv/vendor ./' >/etc/apt/sources.list.d/keyed.list
apply 'pkg: [{name: tool, state: newest}]'
touch /srv/vendor/key.asc
apply 'pkg: [{name: tool, state: newest}]'
test -n "$(find /var/lib/apt/lists -type d -newer /srv/vendor/key.asc)"
rm /etc/apt/sources.list.d/keyed.list
