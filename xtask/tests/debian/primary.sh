# shellcheck shell=sh
# The parts of the test in primary.rs. They run on h1, which has the site of the example `primary`.

# deploy CODE FLAGS...: runs `quorate deploy`, which must exit with CODE.
deploy() {
    wanted=$1 code=0
    shift
    quorate deploy --wait 200 --age-identity key.txt "$@" site >log 2>&1 || code=$?
    [ $code = "$wanted" ]
}
set_variable() { sed -i "s/^  $1: .*/  $1: $2/" site/site.yaml; }
shop() { REDISCLI_AUTH=$(cat /etc/shop.password) redis-cli -e --user shop -p 7000 "$@"; }
admin() { REDISCLI_AUTH=admin-secret redis-cli -e "$@"; }
primary() { for host in h2 h3 h4; do admin -h $host role | grep -qx master && echo $host; done; :; }
uptime_of() { admin -h "$1" info server | tr -d '\r' | sed -n 's/^uptime_in_seconds://p'; }
has_lines() { [ "$(wc -l <"$1")" -ge "$2" ]; }

# Checks that no write has failed, and that the primary has each acknowledged one.
has_all_writes() {
    soon has_lines writes $(($(wc -l <writes) + 10))
    not grep failed writes
    cut -d ' ' -f 1 writes | sort >acknowledged
    shop smembers numbers | sort >stored
    lost=$(comm -23 acknowledged stored | wc -l)
    echo "result: $(wc -l <acknowledged) writes so far, none failed, $lost lost," \
        "the slowest took $(sort -nk 2 writes | awk 'END { print $2 }') ms"
    [ "$lost" = 0 ]
}

install_servers() {
    quorate cluster auth enable
    apt-get install -y age redis-tools
    age-keygen -o key.txt
    mkdir site/secrets
    echo '{admin: admin-secret, one: first-secret, two: second-secret}' |
        age -e -i key.txt -o site/secrets/vault.age
    deploy 0
    soon shop ping
    soon knows_two_replicas

    # Each write is tried for three seconds.
    cat >client <<'SCRIPT'
now() { echo $((${EPOCHREALTIME/./} / 1000)); }
for ((number = 1; ; number++)); do
    begin=$(now) result=failed
    while (($(now) - begin < 3000)); do
        REDISCLI_AUTH=$(</etc/shop.password) timeout 3 redis-cli -e --user shop -p 7000 \
            sadd numbers $number &>/dev/null && result=$(($(now) - begin)) && break
        sleep 0.05
    done
    echo "$number $result"
    sleep 0.05
done
SCRIPT
    systemd-run -p StandardOutput=append:/root/writes bash /root/client
    soon test -s writes
}

knows_two_replicas() {
    for host in h2 h3 h4; do
        admin -h $host -p 26379 info sentinel | grep 'slaves=2,sentinels=3' || return
    done
}

change_setting() {
    for round in 96:all 128:1,2,all; do
        old=$(primary)
        set_variable maxmemory "${round%:*}mb"
        deploy 0 --steps "${round#*:}"
        for host in h2 h3 h4; do
            admin -h $host config get maxmemory | grep -x $((${round%:*} * 1024 * 1024))
            [ "$(uptime_of "$old")" -le "$(uptime_of $host)" ]
        done
        [ "$(primary)" != "$old" ]
        has_all_writes
    done
}

rotate_password() {
    set_variable accepted_passwords '[one, two]'
    deploy 0
    set_variable used_password two
    deploy 0
    set_variable accepted_passwords '[two]'
    deploy 0
    not env REDISCLI_AUTH=first-secret redis-cli -e --user shop -p 7000 scard numbers
    has_all_writes
}

drain_primary() {
    old=$(primary)
    quorate pause --drain --on "$old" 10m
    [ "$(primary)" != "$old" ]
    quorate resume --on "$old"
    soon is_in_list "$old"
    has_all_writes
}

is_in_list() { grep "server $1 " /etc/haproxy/haproxy.cfg; }

block_switchover() {
    old=$(primary)
    sed -i 's/switchover: redis-switchover/switchover: echo not today; false/' site/roles/redis/role.yaml
    set_variable maxmemory 160mb
    not quorate deploy --wait 200 site >log 2>&1
    grep 'switchover has failed: it exited with code 1: not today' log
    admin -h "$old" config get maxmemory | grep -x $((128 * 1024 * 1024))
    [ "$(primary)" = "$old" ]

    sed -i 's/switchover: echo.*/switchover: redis-switchover/' site/roles/redis/role.yaml
    deploy 0
    [ "$(primary)" != "$old" ]
    has_all_writes
}

