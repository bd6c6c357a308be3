#!/bin/bash
# Usage: stop-at.sh TEXT COMMAND... Kills the command as soon as it prints the text. Fails if it never does.
exec 3< <(exec "${@:2}" 2>&1)
command=$!
while read -r line <&3; do
    echo "$line"
    if [[ $line == *"$1"* ]]; then
        kill -KILL "$command"
        exit 0
    fi
done
exit 1
