# shellcheck shell=sh
# A key works in a file that only root could read.
chown root ~ann/.ssh/authorized_keys
apply "$(key new ann)"
login new ann
