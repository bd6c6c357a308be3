#!/bin/sh
# `write` writes to the store with this machine's login until it is stopped. `check` looks for each confirmed write.
login=$(dirname "$(find /var/lib/quorate /root -name deployer.crt 2>/dev/null)")
endpoints=$(getent hosts h2 h3 h4 h5 | awk '{print $1 ":2379"}' | paste -sd,)
prefix=/quorate/1/ask-data/writer/
store() {
    etcdctl --endpoints "$endpoints" --cacert "$login/authority.crt" --cert "$login/deployer.crt" --key "$login/deployer.key" \
        --command-timeout 3s "$@"
}

if [ "$1" = write ]; then
    for number in $(seq 100000); do
        if store put "$prefix$number" x; then echo "$prefix$number" >>/confirmed; fi
        sleep 0.3
    done
fi
store get --prefix --keys-only "$prefix" >/stored
test -s /confirmed && ! grep -vxFf /stored /confirmed && echo "$(wc -l </confirmed) writes, and none is lost"
