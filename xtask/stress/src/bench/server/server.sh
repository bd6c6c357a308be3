#!/bin/bash
# The baseline: the work of server.yaml as a plain script, with as few processes as is convenient.
set -euo pipefail
ports=(8081 8082)
declare -A reload=() found=()

if [ "$(dpkg-query -W -f '${db:Status-Status} ' nginx haproxy 2>/dev/null)" != 'installed installed ' ]; then
    DEBIAN_FRONTEND=noninteractive apt-get -qq -y --no-install-recommends install nginx haproxy >/dev/null
fi

web=$(getent group web) || { groupadd web; web=; }
for user in deploy app; do
    if ! entry=$(getent passwd $user); then
        useradd --create-home --groups web --shell /bin/bash $user
    elif [[ $entry != *:/bin/bash || ,${web##*:}, != *,$user,* ]]; then
        usermod --append --groups web --shell /bin/bash $user
    fi
done

while read -r path attributes; do found[$path]=$attributes; done < <(
    stat -c '%n %U:%G %a' /etc/nginx/conf.d/* /etc/haproxy/haproxy.cfg /var/www/html/* /etc/motd 2>/dev/null
)

# put PATH OWNER:GROUP MODE CONTENT [SERVICE]
put() {
    local old=
    [ ! -f "$1" ] || IFS= read -r -d '' old <"$1" || true
    [[ $old != "$4"$'\n' || ${found[$1]:-} != "$2 $3" ]] || return 0
    printf '%s\n' "$4" >"$1.new"
    chown "$2" "$1.new"
    chmod "$3" "$1.new"
    mv "$1.new" "$1"
    [ -z "${5:-}" ] || reload[$5]=1
}

listens='' servers=''
for port in "${ports[@]}"; do
    listens+=$'\n'"  listen 127.0.0.1:$port;"
    servers+=$'\n'"  server $HOSTNAME-$port 127.0.0.1:$port check"
done
put /etc/nginx/conf.d/site.conf root:root 644 "server {$listens
  server_name $HOSTNAME;
  root /var/www/html;
}" nginx
put /etc/haproxy/haproxy.cfg root:root 644 "listen web
  bind 127.0.0.1:8000
  mode http
  timeout connect 2s
  timeout client 30s
  timeout server 30s$servers" haproxy
put /etc/nginx/conf.d/gzip.conf root:root 644 'gzip_comp_level 5;' nginx
put /etc/nginx/conf.d/limits.conf root:root 644 'client_max_body_size 8m;' nginx
for page in index about news help health; do put /var/www/html/$page.html deploy:web 664 $page; done
put /etc/motd root:root 644 'managed host'

for service in nginx haproxy; do
    state=$(systemctl show --property ActiveState,UnitFileState $service)
    [[ $state == *UnitFileState=enabled* ]] || systemctl enable --quiet $service
    if [[ $state != *ActiveState=active* ]]; then
        systemctl start $service
    elif [ -n "${reload[$service]:-}" ]; then
        systemctl reload $service
    fi
done
