# shellcheck shell=bash disable=SC2119,SC2120
# Runs on h1, which has no Puppet. It deploys roles of YAML and of Puppet to h2 and h3.
get age openssh-client
on() { quorate exec --on "$1" -- sh -c "$2" 2>/dev/null | tail -n +2 | xargs -r; }
is() { [ "$(on "$1" "$2")" = "$3" ]; }
deploy() { quorate deploy --confirm all --wait 300 --age-identity key "$@" s >log 2>&1; }
m=s/puppet/modules/p
mkdir -p s/roles/{base,middle} $m/{manifests,templates,spec}
touch $m/spec/x
age-keygen -o key 2>/dev/null
printf plum-4711 | age -e -i key >s/word.age
cat >s/site.yaml <<'END'
language: 3
graph: s
gone: remove
groups: {web: [h2, h3]}
vars: {word: }
overrides: [{hosts: [h2], secrets: {word: word.age}}]
collect: [{kind: puppet, where: {host_groups: web}, allow: [power, unauthenticated], hosts: [h3]}]
roles:
- {role: base, hosts: {groups: web}}
- {role: first, puppet: p, params: {port: 80, map: {z: true, a: [1.5]}}, hosts: {groups: web}, after: "role:base", notify: "role:middle"}
- {role: middle, hosts: {groups: web}, notify: "role:last"}
- {role: last, puppet: "p::last", hosts: {groups: web}}
- {role: secret, puppet: "p::secret", params: {word: "{{ vars.word }}"}, hosts: [h2]}
END
cat >s/roles/base/role.yaml <<'END'
resources:
  pkg: [{name: puppet-agent}, {name: puppet-module-puppetlabs-haproxy}, {name: puppet-module-puppetlabs-sshkeys-core}]
  file:
  - {name: /mnt/yaml/, state: exists, recurse: true, purge: true}
  - {name: /mnt/moves, content: kept}
  exec: [{name: a, cmd: mkdir /mnt/puppet, creates: /mnt/puppet}]
END
cat >s/roles/middle/role.yaml <<'END'
resources:
  file: [{name: /mnt/puppet/of-yaml, content: x}]
  exec: [{name: b, cmd: echo middle >>/mnt/steps, shell: /bin/sh, refreshonly: true}]
refresh: ["exec[b]"]
END
ssh-keygen -q -t ed25519 -N '' -C of-yaml -f id
sed -i "1a\\  ssh:authorized_key: [{name: k, user: root, content: $(cat id.pub)}]" s/roles/base/role.yaml
cat >$m/manifests/init.pp <<'END'
class p(Integer $port, Hash $map) {
  include p::loose
  file { '/mnt/conf': content => epp('p/conf.epp') } ~> exec { '/bin/echo first >>/mnt/steps': refreshonly => true }
  $h = $facts['quorate']['host']
  @@haproxy::balancermember { $h: listening_service => 'shop', ports => 80, server_names => $h, ipaddresses => '127.0.0.1' }
}
END
cat >$m/manifests/loose.pp <<'END'
class p::loose {
  file { '/mnt/puppet': ensure => directory, recurse => true, purge => true }
  file { '/mnt/yaml/of-puppet': ensure => present }
  File <<| tag == 'word' |>>
  user { 'root': home => '/root', purge_ssh_keys => true }
  if $facts['quorate']['host'] == 'h3' {
    include haproxy
    haproxy::listen { 'shop': ipaddress => '127.0.0.1', ports => 8000 }
  }
}
END
cat >$m/manifests/secret.pp <<'END'
class p::secret(Sensitive $word) {
  file { '/mnt/unwrapped': content => "is ${word.unwrap}", mode => '0600' }
  @@file { '/mnt/word': content => $word, mode => '0600', tag => 'word' }
}
END
echo "class p::last { exec { '/bin/echo last >>/mnt/steps': refreshonly => true } }" >$m/manifests/last.pp
echo "one <%= \$p::port %> <%= \$p::map %> <%= \$facts['quorate']['groups'] %>" >$m/templates/conf.epp

echo '-- order, notify and purge'
deploy || grep -q 'export' log
grep 'left out.*spec/' log
is h2 'cat /mnt/conf /mnt/steps' 'one 80 {z => true, a => [1.5]} [web] first middle last'
on h2 'touch /mnt/yaml/stray /mnt/puppet/stray'
soon is h2 'echo /mnt/*/*' '/mnt/puppet/of-yaml /mnt/yaml/of-puppet'
on h2 'echo ssh-rsa AAAA stray >>~root/.ssh/authorized_keys'
soon is h2 'grep -c ^ssh- ~root/.ssh/authorized_keys' 1
is h2 'journalctl -u quorate | grep -c "key.of-yam[l]"' 0
is h2 'cat /mnt/steps' 'first middle last'
says 'do not order p::loose' on h2 'journalctl -u quorate | grep contain.\ instead'
says 'sees only this host' on h2 'journalctl -u quorate | grep collects'
not command -v puppet

echo '-- secrets'
says 'File./mnt/word.. is not published: it has a Sensitive value' quorate status --on h2
is h3 'ls /mnt | grep -c word' 0
echo 'puppet: {export: {to: [h3], seal: [data]}}' >>s/site.yaml
deploy
soon is h3 'wc -c </mnt/word' 9
on h2 'echo more | tee -a /mnt/word /mnt/unwrapped'
soon is h2 'cat /mnt/word /mnt/unwrapped | wc -c' 21
for host in h1 h2 h3; do
    is $host 'grep -rl plu[m]-47 /var/lib/quorate; (journalctl; quorate events; quorate status --json) | grep -c plu[m]-47' 0
done

echo '-- exports'
servers() { is h3 'grep -o "server h." /etc/haproxy/haproxy.cfg' "$1"; }
soon servers 'server h2 server h3'
written=$(on h3 'stat -c %z /etc/haproxy/haproxy.cfg; systemctl restart quorate')
soon says '^converged *yes' quorate status --on h3
is h3 'stat -c %z /etc/haproxy/haproxy.cfg' "$written"
sed -i "s/  @@haproxy.*/unless \$facts['quorate']['labels']['drain'] { & }/" $m/manifests/init.pp
deploy
quorate host label h2 drain=yes
soon servers 'server h3'

echo '-- a live plan, and a file that moves'
sed -i s/one/two/ $m/templates/conf.epp
quorate plan --live --wait 200 --age-identity key s >log 2>&1
grep 'compiled on the host' log
grep 'file./mnt/conf.: would change: content written' log
sed -i "s|^}|file { '/mnt/moves': ensure => present } }|" $m/manifests/loose.pp
exits 6 deploy
grep 'base/role.yaml:6.*loose.pp:10. both manage /mnt/moves' log
sed -i /moves/d s/roles/base/role.yaml
deploy
is h2 'cat /mnt/moves' kept

echo '-- a broken class stops at its first step'
echo '{' >>$m/manifests/secret.pp
exits 6 deploy --steps 1,all
grep 'secret.pp.*Syntax error\|Syntax error.*secret.pp' log
not grep 'step 2' log
soon quorate status --on all
