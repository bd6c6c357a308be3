# shellcheck shell=bash
# The disk must be as after `puppet apply`, also where quorate's own kinds have other rules.
get puppet-agent puppet-module-puppetlabs-haproxy
mkdir -p modules/m/{files,lib/puppet/type,lib/puppet/provider/late}
install -m 750 /etc/hostname modules/m/files/a
echo 'Puppet::Type.newtype(:late) { ensurable; newparam(:name) }' >modules/m/lib/puppet/type/late.rb
cat >modules/m/lib/puppet/provider/late/tool.rb <<'END'
Puppet::Type.type(:late).provide(:tool) do
  commands tool: '/mnt/tool'
  def exists? = File.exist?(name)
  def create = tool(name)
end
END
cat >site.pp <<'END'
Exec { path => '/usr/bin', provider => shell }
define step() { exec { "echo ${title} >>/mnt/steps": unless => "grep -qx ${title} /mnt/steps" } }
class early { step { 'stage': } }
class config { file { '/mnt/conf': content => "grüß {{ x }}\n" } }
class daemon { exec { "echo reload >>/mnt/steps\n": refreshonly => true } }
step { ['b', 'a']: }
include daemon, config
Class['config'] ~> Class['daemon']
stage { 'first': before => Stage['main'] }
class { 'early': stage => 'first' }
late { '/mnt/late': ensure => present }
file {
  '/mnt/was-file': ensure => directory, mode => '0644';
  '/mnt/was-link': content => "own\n";
  '/mnt/now-link': ensure => link, target => 'conf', owner => 'daemon';
  '/mnt/new-link': ensure => link, target => 'conf', owner => 'daemon';
  '/mnt/copy': source => 'puppet:///modules/m/a';
  '/mnt/copy-with-mode': source => 'puppet:///modules/m/a', mode => '0600';
  '/mnt/only-mode': mode => '0600';
  '/mnt/empty': ensure => absent;
  '/mnt/forced': content => "x\n", replace => false, noop => false;
  '/mnt/purged': ensure => directory, recurse => true, purge => true;
  '/mnt/purged/spared': ensure => directory;
  '/mnt/tool': content => "#!/bin/sh\ntouch \"\$1\"\n", mode => '0755';
}
tidy { '/mnt/old': recurse => true, matches => '*.log' }
file { '/mnt/before': content => '' } -> exec { 'echo x >>/mnt/tries; false': } -> file { '/mnt/dependent': content => '' }
file { '/mnt/after': content => '' }
END
past() {
    empty_mnt
    mkdir -p /mnt/{empty,old,purged/spared}
    touch /mnt/{was-file,now-link,old/a.log,old/b,purged/stray,purged/spared/stays}
    echo old >/mnt/target
    ln -s target /mnt/was-link
}
disk() { { find /mnt -printf '%p %y %m %u %l\n'; grep -rn '' /mnt; } | sort; }
past
disk >start
once --noop puppet --modulepath modules site.pp
disk | diff start -
exits 5 once puppet --modulepath modules site.pp
grep 'false.* failed: .*site.pp:27' log
grep 'but 2 resources failed or could not run' log
disk >ours
past
exits 6 agrees --modulepath modules site.pp
disk | diff - ours
