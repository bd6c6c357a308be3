# shellcheck shell=sh
# One guard holds whatever would close the last way in, and no other resource bypasses it.
is_root() { ssh -n -i k -o BatchMode=yes "$1@127.0.0.1" sudo -n true; }
held() {
    grep 'undo held, because it would lock out' log
    is_root "$1"
    rm -r state/undo
}
find ~root/.ssh /home -name authorized_keys -delete
# Earlier scripts have tried revoked keys.
echo 'PerSourcePenalties no' >/etc/ssh/sshd_config.d/patient.conf
systemctl restart ssh
useradd -m ida
rule='ida ALL=(ALL) NOPASSWD: ALL'

apply "$(key k root)"
apply "$(key k ida)"
held root
rm ~root/.ssh/authorized_keys

apply "file: [{name: /etc/sudoers.d/ida, mode: '0440', content: \"$rule\\n\"}]"
apply
held ida
rm /etc/sudoers.d/ida

apply "line: [{name: /etc/sudoers, content: '$rule'}]"
apply
held ida

rm ~ida/.ssh/authorized_keys
apply "file: [{name: /home/ida/.ssh/authorized_keys, owner: ida, content: $(cat k.pub)}]"
apply
held ida

systemctl stop ssh
apply 'svc: [{name: ssh, state: running}]'
apply
held ida
