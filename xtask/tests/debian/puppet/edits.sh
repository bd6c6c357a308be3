# shellcheck shell=bash
# Edits a control repository ten times, twice badly. Without $EXPECTED, Puppet applies each state, and the script prints the results.
# With it, one agent follows the edits, and must reach the same results.
get puppet-agent
code=$PWD/site/puppet
web=$code/site/profile/manifests/web.pp
mkdir -p "$code"/{manifests,data,site/profile/{manifests,templates}} /etc/puppet/code/modules/base/manifests /etc/facter/facts.d
printf 'language: 3\ngraph: g\npuppet: {nodes: true}\n' >site/site.yaml
# shellcheck disable=SC2016
echo 'modulepath = site:modules:$basemodulepath' >"$code/environment.conf"
printf 'version: 5\nhierarchy: [{name: common, path: common.yaml}]\n' >"$code/hiera.yaml"
echo 'profile::web::port: 80' >"$code/data/common.yaml"
echo 'class base { file { "/mnt/base": content => "base" } }' >/etc/puppet/code/modules/base/manifests/init.pp
echo 'rack=r1' >/etc/facter/facts.d/rack.txt
echo 'port <%= @port %> in <%= @facts["rack"] %>' >"$code/site/profile/templates/conf.erb"
cat >"$code/manifests/site.pp" <<'END'
File { backup => false }
node default { include profile::web }
END
cat >"$web" <<'END'
class profile::web (Integer $port) {
  file { '/mnt/conf': content => template('profile/conf.erb'), mode => '0644' }
  -> exec { 'check': command => '/bin/false', unless => '/bin/grep -q ^port /mnt/conf' }
  -> exec { 'restart': command => '/bin/cat /mnt/conf >>/mnt/loaded', refreshonly => true, subscribe => File['/mnt/conf'] }
}
END

state() { (cd /mnt && find . -mindepth 1 -printf '%p %m %u\n' | sort && grep -r . . | sort) | xargs; }
is_expected() { grep -qxF "state $step: $(state)" <<<"$EXPECTED"; }
step=0
# Takes words that the status must have after a bad edit.
judge() {
    if [ -z "${EXPECTED-}" ]; then
        agrees --environmentpath "$PWD/site" --environment puppet "$code/manifests" || true
        echo "state $step: $(state)"
    else
        soon is_expected || state
        soon says "${1-^converged *yes}" quorate status
        soon rests
        is_expected
    fi
    step=$((step + 1))
}
add() { sed -i "\$i $1" "$web"; }

if [ -n "${EXPECTED-}" ]; then
    quorate run --tmp-prefix yaml site/site.yaml >log 2>&1 &
fi
judge
sed -i s/80/81/ "$code/data/common.yaml"
judge
sed -i 's/include profile::web/include base, profile::web/' "$code/manifests/site.pp"
judge
sed -i s/^port/prot/ "$code/site/profile/templates/conf.erb"
judge 'Exec.check'
sed -i 's/^prot/port:/' "$code/site/profile/templates/conf.erb"
judge
echo 'rack=r2' >/etc/facter/facts.d/rack.txt
judge
add "exec { 'seed': command => '/bin/cp /mnt/base /mnt/seed', unless => '/usr/bin/cmp /mnt/base /mnt/seed', require => Class[base] }"
judge
add 'file { => }'
judge 'not updated'
sed -i "s|file { => }|file { '/mnt/private': ensure => directory, mode => '0600', owner => nobody }|" "$web"
judge
sed -i 's/"base"/"base two"/' /etc/puppet/code/modules/base/manifests/init.pp
judge
echo "node '$HOSTNAME' { file { '/mnt/conf': ensure => absent } }" >>"$code/manifests/site.pp"
judge
