# shellcheck shell=sh
# The last key of root and of the only administrator is held.
for user in root ann; do
    serve "$(key k "$user")" 'user: [{name: ann, groups: [sudo]}]'
    serve
    quorate undo | grep 'lock out'
    login k "$user"
    quorate undo --apply
    soon settled
    not login k "$user"
    quorate status
done

serve "$(key k ann)" 'user: [{name: ann, groups: [sudo]}]'
serve "$(key k eve | sed 's/name: k/name: l/')" 'user: [{name: eve, groups: [sudo]}]'
quorate status
not login k ann
systemctl stop quorate
