#!/bin/sh
# Lets a new node boot while the cluster that will issue its join token is still starting.
#
#   await-token COMMAND...   runs the agent's command; if the token file is empty, first waits for the token
#   await-token              hands the token in the variable JOIN_TOKEN to the waiting script
set -eu
token=${0%/*}/token
pipe=$token.pipe

# Either side may come first, and the other then finds the pipe.
make_pipe() { mkfifo -m 600 "$pipe" 2>/dev/null || [ -p "$pipe" ]; }

if [ $# -eq 0 ]; then
    make_pipe
    printf %s "$JOIN_TOKEN" >"$pipe"
    exit
fi

if [ -f "$token" ] && [ ! -s "$token" ]; then
    make_pipe
    cat "$pipe" >"$token"
    rm "$pipe"
fi
exec "$@"
