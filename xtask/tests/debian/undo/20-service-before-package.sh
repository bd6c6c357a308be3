# shellcheck shell=sh
# A service stops before its package goes.
apply 'pkg: [{name: nginx}, {name: nginx-common}]' \
    'svc: [{name: nginx, state: running, startup: enabled}]' \
    'file: [{name: /etc/nginx/conf.d/a.conf, content: "gzip_vary on;", validate: nginx -t}]'
apply
test "$(grep ' undone: ' log | cut -d[ -f1 | uniq | xargs)" = 'svc file pkg'
not pgrep nginx
not ls /usr/sbin/nginx
not ls /etc/nginx/conf.d/a.conf
not ls /etc/systemd/system/*.wants/nginx*
ls /etc/nginx/nginx.conf
