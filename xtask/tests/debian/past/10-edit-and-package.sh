# shellcheck shell=sh
# An edit waits for the package that brings its file.
apply 'pkg: [{name: openssh-server}]' 'setting: [{name: PerSourcePenalties, file: /etc/ssh/sshd_config, value: "no"}]'
not grep ERROR log
sshd -T | grep -x 'usepam yes'
systemctl restart ssh
