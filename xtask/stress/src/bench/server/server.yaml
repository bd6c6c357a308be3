graph: server
resources:
  pkg: [{name: nginx}, {name: haproxy}]
  group: [{name: web}]
  user:
  - {name: deploy, groups: [web], shell: /bin/bash}
  - {name: app, groups: [web], shell: /bin/bash}
  file:
  - {name: /etc/nginx/conf.d/site.conf, template: site.conf, owner: root, group: root, mode: "0644"}
  - {name: /etc/haproxy/haproxy.cfg, template: haproxy.cfg, owner: root, group: root, mode: "0644"}
  - {name: /etc/nginx/conf.d/gzip.conf, content: "gzip_comp_level 5;\n", owner: root, group: root, mode: "0644"}
  - {name: /etc/nginx/conf.d/limits.conf, content: "client_max_body_size 8m;\n", owner: root, group: root, mode: "0644"}
  - {name: /var/www/html/index.html, content: "index\n", owner: deploy, group: web, mode: "0664"}
  - {name: /var/www/html/about.html, content: "about\n", owner: deploy, group: web, mode: "0664"}
  - {name: /var/www/html/news.html, content: "news\n", owner: deploy, group: web, mode: "0664"}
  - {name: /var/www/html/help.html, content: "help\n", owner: deploy, group: web, mode: "0664"}
  - {name: /var/www/html/health.html, content: "health\n", owner: deploy, group: web, mode: "0664"}
  - {name: /etc/motd, content: "managed host\n", owner: root, group: root, mode: "0644"}
  svc:
  - {name: nginx, state: running, startup: enabled}
  - {name: haproxy, state: running, startup: enabled}
# The package creates /var/www/html.
edges:
- {from: {kind: pkg, name: nginx}, to: {kind: file, name: /var/www/html/index.html}}
- {from: {kind: pkg, name: nginx}, to: {kind: file, name: /var/www/html/about.html}}
- {from: {kind: pkg, name: nginx}, to: {kind: file, name: /var/www/html/news.html}}
- {from: {kind: pkg, name: nginx}, to: {kind: file, name: /var/www/html/help.html}}
- {from: {kind: pkg, name: nginx}, to: {kind: file, name: /var/www/html/health.html}}
