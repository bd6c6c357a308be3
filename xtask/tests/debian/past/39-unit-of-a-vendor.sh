# shellcheck shell=sh
# A unit file outside /etc comes before its service, and restarts it.
for version in 1 2; do
    text="[Service]\\nType=oneshot\\nRemainAfterExit=yes\\nExecStart=touch /run/vendor$version\\n"
    apply 'svc: [{name: vendor, state: running}]' "file: [{name: /lib/systemd/system/vendor.service, content: \"$text\"}]"
    test -e "/run/vendor$version"
done
