# shellcheck shell=sh
# A failed update is repeated.
echo 'deb [trusted=yes] copy:/srv/late ./' >/etc/apt/sources.list.d/late.list
apply 'pkg: [{name: bash, state: newest}]'
mkdir /srv/late
printf 'Package: late\nVersion: 1\n' >/srv/late/Packages
apply 'pkg: [{name: bash, state: newest}]'
ls /var/lib/apt/lists/*late*
