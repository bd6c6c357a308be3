# shellcheck shell=sh
# One guard holds whatever would close the last way in, and no other resource bypasses it.
is_root() { ssh -n -i k -o BatchMode=yes "$1@127.0.0.1" sudo -n true; }
# Applies the resources after the user's name. That user must keep the way in.
held() {
    user=$1
    shift
    fails 'undo held, because it would lock out' "$@"
    is_root "$user"
    rm -r state/undo
}
find ~root/.ssh /home -name authorized_keys -delete
# Earlier scripts have tried revoked keys.
echo 'PerSourcePenalties no' >/etc/ssh/sshd_config.d/patient.conf
systemctl restart ssh
useradd -m ida
rule='ida ALL=(ALL) NOPASSWD: ALL'

apply "$(key k root)"
held root "$(key k ida)"
rm ~root/.ssh/authorized_keys

apply "file: [{name: /etc/sudoers.d/ida, mode: '0440', content: \"$rule\\n\"}]"
held ida
rm /etc/sudoers.d/ida

apply "line: [{name: /etc/sudoers, content: '$rule'}]"
held ida

rm ~ida/.ssh/authorized_keys
apply "file: [{name: /home/ida/.ssh/authorized_keys, owner: ida, content: $(cat k.pub)}]"
held ida

systemctl stop ssh
apply 'svc: [{name: ssh, state: running}]'
held ida
