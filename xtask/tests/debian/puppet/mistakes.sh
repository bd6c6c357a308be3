# shellcheck shell=bash
# `check`, `graph` and `run puppet` name a mistake with its place.
get puppet-agent
printf 'file { "/mnt/a":\n  content => => }\n' >syntax.pp
exits 1 quorate check syntax.pp
grep 'syntax.pp:2:14' log
exits 1 once puppet syntax.pp
echo 'notify { a: } -> notify { b: } -> Notify[a]' >cycle.pp
says 'dependency cycle: Notify.a. => Notify.b.' quorate check --json cycle.pp
printf '\nfile { "relative": }\n' >value.pp
says 'value.pp:2' quorate check value.pp
echo 'file { "/mnt/a": content => "" } service { cron: }' >right.pp
quorate graph right.pp >log
grep -F 'file[/mnt/a]' log
not test -e /mnt/a

echo '-- an interval keeps the order, and a service that dies does not hold up the rest'
empty_mnt
puppet config set runinterval 20
printf '[Unit]\nStartLimitIntervalSec=0\n[Service]\nExecStart=/bin/true\n' >/etc/systemd/system/brief.service
cat >paced.pp <<'END'
service { 'brief': ensure => running }
exec { '/bin/echo z >>/mnt/ticks': }
exec { '/bin/echo a >>/mnt/ticks': }
class early { exec { '/bin/false': creates => '/mnt/made' } }
class late { file { '/mnt/late': content => 'x' } }
class { 'early': } -> class { 'late': }
END
touch /mnt/made
quorate run --tmp-prefix puppet paced.pp >log 2>&1 &
soon grep 'Service.brief.. had to be corrected\|Service.brief.*loop' log
soon holds /mnt/ticks 'z a z a'
rm /mnt/made
soon says 'Exec./bin/false' quorate status
rm /mnt/late
soon says 'blocked.*/mnt/late\|/mnt/late.*blocked' quorate status --wide
touch /mnt/made
soon holds /mnt/late x
puppet config delete runinterval
