# shellcheck shell=bash
# A running agent follows edits of the code, and survives mistakes and the death of its worker.
get puppet-agent puppet-module-puppetlabs-haproxy
mkdir manifests data
echo '{version: 5, hierarchy: [{name: all, path: common.yaml}]}' >hiera.yaml
echo 'text: one' >data/common.yaml
cat >manifests/site.pp <<'END'
Exec { path => '/usr/bin', provider => shell }
exec { 'echo x >>/mnt/unguarded': }
concat { '/mnt/conf': }
concat::fragment { 'a': target => '/mnt/conf', content => lookup('text') }
exec { 'touch /mnt/began; while [ -e /mnt/hold ]; do sleep 0.1; done; echo x >>/mnt/restarts':
  refreshonly => true, subscribe => Concat['/mnt/conf'] }
file { '/mnt/restless': ensure => file, content => Deferred('inline_epp', ['<%= Timestamp() %>']) }
END
quorate run --tmp-prefix puppet . >log 2>&1 &
soon holds /mnt/restarts x
soon rests
sed -i s/one/two/ data/common.yaml
soon holds /mnt/conf two
soon rests
holds /mnt/restarts 'x x'

sed -i '2s/^/}/' manifests/site.pp
soon says 'not updated.*site.pp:2:1: Syntax error' quorate status
rm /mnt/conf
soon holds /mnt/restarts 'x x x'
[ "$(grep -c ERROR log)" = 1 ]
sed -i '2s/^}/\n/' manifests/site.pp
soon quorate status
soon rests
holds /mnt/unguarded x

mv /mnt/began /mnt/hold
rm /mnt/conf
soon test -e /mnt/began
pkill -KILL -f '^quorate-puppet|^/bin/sh -c touch'
rm /mnt/hold
soon holds /mnt/restarts 'x x x x'

mv /mnt/began /mnt/hold
rm /mnt/conf
soon test -e /mnt/began
kill -KILL $!
wait
soon not pgrep -f '^quorate-puppet|^/bin/sh -c touch'
