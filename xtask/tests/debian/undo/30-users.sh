# shellcheck shell=sh
# A new user expires, and an old one gets its fields back.
ssh-keygen -q -t ed25519 -N '' -f k
useradd -m bob
grep ^bob /etc/shadow >bob
was() {
    id bob
    getent passwd bob
}
before=$(was)

apply 'group: [{name: ops}]' "$(key k ann)" 'user:' '- {name: ann, groups: [ops]}' \
    '- {name: bob, shell: /bin/bash, groups: [ops], membership: inclusive, password: "*"}'
login k ann
apply
test "$(was)" = "$before"
grep -Ff bob /etc/shadow
test "$(id -Gn ann)" = ann
getent group ops
not test -s ~ann/.ssh/authorized_keys

cat k.pub >~ann/.ssh/authorized_keys
not login k ann
apply 'user: [{name: ann, gone: forget}]'
login k ann
