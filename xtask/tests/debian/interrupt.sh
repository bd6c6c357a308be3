#!/bin/bash
# Usage: interrupt.sh LINES COMMAND... Kills the command as soon as it has printed that many lines.
# Plans and waits are no steps, so their lines do not count.
exec 3< <(exec "${@:2}" 2>&1)
command=$!
count=0
while read -r line <&3; do
    echo "$line"
    [[ $line =~ ^[2-9]\.|waiting ]] || count=$((count + 1))
    if [ "$count" = "$1" ] && kill -KILL "$command" 2>/dev/null; then
        echo "killed after $count"
        break
    fi
done
