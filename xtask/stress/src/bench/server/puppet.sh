#!/bin/bash
# Measures Puppet's code inside a node. Each line has the figure of the agent, and that of `puppet apply`, in the order of `PUPPET_ROWS`.
set -euo pipefail
export LANG=C.UTF-8
# Facter must not ask a metadata service, and Puppet's daemon must not look for its server.
mkdir -p /etc/facter
echo 'facts: {blocklist: [EC2, GCE, az_metadata, cloud]}' >/etc/facter/facter.conf
cd "$(mktemp -d)"
trap 'cat log' ERR
{ systemctl mask puppet && apt-get --yes install puppet-agent puppet-module-puppetlabs-apache; } >log 2>&1

cat >apache.pp <<'END'
class { 'apache': default_vhost => false, mpm_module => 'event', servername => 'localhost' }
apache::vhost { 'shop': ip => '127.0.0.1', port => 8081, docroot => '/srv/www' }
file { '/srv/www/index.html': content => "shop\n" }
END
cat >many.pp <<'END'
Integer[1, 1000].each |$n| { file { "/srv/f${n}": content => "${n}\n" } }
Integer[1, 200].each |$n| { exec { "/bin/touch /srv/e${n}": unless => "/usr/bin/test -e /srv/e${n}" } }
END

median() { for _ in 1 2 3; do "$@"; done | sort --numeric-sort | sed -n 2p; }
# The milliseconds of the whole machine count, because nobody waits for the last processes of Ruby.
busy() { awk '$1 == "cpu" { print ($2 + $3 + $4) * 10 }' /proc/stat; }
processor() {
    local before
    before=$(busy)
    "$@" >log 2>&1 || return
    echo $(($(busy) - before))
}
rest() { until quorate status | grep '^converged *yes' >/dev/null; do sleep 0.5; done 2>/dev/null; sleep 4; }
file_repair() {
    rest
    ruby -e 'now = Time.now; File.delete(ARGV[0]); sleep 0.0002 until File.size?(ARGV[0]); puts (Time.now - now) * 1000' "$1"
}
service_repair() {
    rest
    systemctl stop apache2
    rest
    systemctl show --value --property ActiveEnterTimestampMonotonic,InactiveEnterTimestampMonotonic apache2 | sort --numeric-sort | xargs |
        awk '{ print ($2 - $1) / 1000 }'
}
sum() { for pid in $(pgrep --full '^quorate'); do cat /proc/"$pid"/{smaps_rollup,task/*/status}; done | awk "/^$1:/ { n += \$2 } END { print n }"; }

for manifest in many.pp apache.pp; do
    puppet apply $manifest >log 2>&1
    ours=$(median processor quorate run --tmp-prefix --converged-timeout 0 puppet $manifest)
    echo "$ours $(median processor puppet apply --detailed-exitcodes $manifest)"
done
/usr/bin/time --format '%e %M' --output usage puppet apply apache.pp >log 2>&1
read -r whole peak < <(awk '{ print $1 * 1000, $2 / 1024 }' usage)
quorate run --tmp-prefix puppet apache.pp >log 2>&1 &
echo "$(median file_repair /srv/www/index.html) $whole"
echo "$(median file_repair /etc/apache2/sites-available/25-shop.conf) $whole"
echo "$(median service_repair) $whole"
# Idle threads of the agent end in this time.
sleep 15
echo "$(($(sum Pss) / 1024)) $peak"
before=$(sum voluntary_ctxt_switches)
sleep 10
echo "$(($(sum voluntary_ctxt_switches) - before)) 0"
kill $!
