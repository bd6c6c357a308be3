# shellcheck shell=sh
# sshd and sudo keep their files after a typo.
apt-get -qy install openssh-server sudo >/dev/null
systemctl start ssh
cp -a /etc/ssh ssh
cp /etc/sudoers .

sshd='setting: [{name: MaxSessions, file: /etc/ssh/sshd_config, value: 4, validate: sshd -t}]'
fails '2 files put back' "$sshd" \
    'file: [{name: /etc/ssh/sshd_config.d/a.conf, content: Prot 22, validate: sshd -t}]' \
    'line: [{name: /etc/sudoers, content: ann ALL=(ALL, validate: visudo -cf %s}]'
diff -r ssh /etc/ssh
cmp sudoers /etc/sudoers
systemctl restart ssh

apply "$sshd" 'svc: [{name: ssh, state: running}]'
sshd -T | grep -x 'maxsessions 4'
apply
diff -r ssh /etc/ssh
grep 'svc.ssh.: reloaded' log
systemctl is-active ssh
