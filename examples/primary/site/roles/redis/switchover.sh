#!/bin/sh -e
# Clients wait, so that no write is acknowledged that the next primary lacks.
redis-admin client pause 10000 write
trap 'redis-admin client unpause' EXIT

primary() { redis-admin -p 26379 sentinel get-master-addr-by-name main | xargs; }
is_behind() {
    redis-admin info replication | tr -d '\r' | awk -F '[:=,]' '
        $7 == "online" && (least == "" || $9 < least) { least = $9 }
        $1 == "master_repl_offset" { exit least >= $2 }'
}

old=$(primary)
while is_behind; do sleep 0.05; done
redis-admin -p 26379 sentinel failover main
while [ "$(primary)" = "$old" ]; do sleep 0.05; done
primary | xargs redis-admin replicaof
redis-admin config rewrite
