# shellcheck shell=sh
# A replaced key stops working, in both files.
for name in old new; do ssh-keygen -q -t ed25519 -N '' -f "$name"; done
apply 'user: [{name: ann, groups: [sudo]}]' "$(key old ann)"
login old ann
cp old.pub ~ann/.ssh/authorized_keys2
apply "$(key new ann 'options: [from=127.0.0.0/8]')"
login new ann
not login old ann
