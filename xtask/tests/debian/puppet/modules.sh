# shellcheck shell=bash
# Applies eight of Debian's modules, on h1 with quorate and on h2 with Puppet. Prints the state of the node.
get puppet-agent puppet-module-{saz-ssh,saz-memcached,arioch-redis,camptocamp-kmod,richardc-datacat} \
    puppet-module-puppetlabs-{postgresql,inifile,apt,augeas-core} ruby-augeas
cat >site.pp <<'END'
class { 'ssh::server': service_name => 'ssh', server_package_name => 'openssh-server', options => { 'PermitRootLogin' => 'no', 'Port' => [22, 2222] } }
class { 'memcached': max_memory => 32 }
class { 'redis': port => 6380, ulimit_managed => false, maxmemory => '16mb' }
class { 'postgresql::globals': version => '17' } -> class { 'postgresql::server': }
postgresql::server::db { 'shop': user => 'shop', password => postgresql::postgresql_password('shop', 'example') }
postgresql::server::config_entry { 'work_mem': value => '8MB' }
$augeasversion = $facts['augeas']['version']
kmod::option { 'bonding mode': module => 'bonding', option => 'mode', value => '1' }
ini_setting { 'size': path => '/etc/systemd/journald.conf', section => 'Journal', setting => 'SystemMaxUse', value => '50M' }
include apt
apt::conf { 'quiet': content => 'quiet "1";' }
apt::pin { 'hello': packages => 'hello', version => '2.*', priority => 700 }
datacat { '/etc/names': template_body => '<%= @data["names"].join(" ") %>' }
['ann', 'bob'].each |$name| { datacat_fragment { $name: target => '/etc/names', data => { names => [$name] } } }
END
if [ "$(hostname)" = h1 ]; then once puppet site.pp; else exits 2 agrees site.pp; fi
agrees site.pp
sed -i '/^# HEADER: .* at /d' /etc/postgresql/17/main/postgresql.conf
own='/(host(s|name)|machine-id|ssh_host_.*|ssl-cert-snakeoil.*|[0-9a-f]{8}\.0|quorate)$'
find /etc -printf '%y %m %u:%g %l %p\n' -type f -exec sha256sum {} + | grep -Ev "$own" | sort
dpkg-query --show
systemctl list-unit-files --no-legend --type service,socket,timer
systemctl list-units --no-legend --type service --state running
su postgres -c 'psql -Al' 2>/dev/null
