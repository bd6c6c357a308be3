#!/bin/sh
# Starts the agent of a test node. The arguments are its command, without the source of its graph.
# The agent applies the node's graph file. If that file is missing or empty, it applies deploys.
set -eu
folder=${0%/*}

# The toolkit leaves this script on h1 while the cluster runs the first site.
[ ! -f "$folder/page-server" ] || sh "$folder/page-server"

if [ -s "$folder/site.yaml" ]; then
    echo file >"$folder/started-with"
    # Through that file, the first deploy asks the agent to give up its graph file.
    export QUORATE_LAB_SOURCE="$folder/started-with"
    exec "$@" yaml "$folder/site.yaml"
fi
echo deploys >"$folder/started-with"
exec "$@" empty
