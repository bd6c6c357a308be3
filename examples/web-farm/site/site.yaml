graph: web-farm
resources:
  pkg:
  - {name: nginx, hosts: &web {labels: {role: web}}}
  - {name: curl}
  - {name: haproxy, hosts: &lb {labels: {role: lb}}}
  user:
  - {name: deploy, groups: [www-data], hosts: *web}
  file:
  - {name: /etc/nginx/conf.d/site.conf, template: files/site.conf, hosts: *web}
  svc:
  - {name: nginx, state: running, startup: enabled, hosts: *web}
  - {name: haproxy, state: running, startup: enabled, hosts: *lb}
  exec:
  - {name: health, cmd: "curl -fsS --retry 3 --retry-connrefused 127.0.0.1:8080", hosts: *web}
  value:
  - {name: backend, any: "8080", export: true, hosts: *web}
edges:
- {from: {kind: pkg, name: curl}, to: {kind: exec, name: health}}
- {from: {kind: svc, name: nginx}, to: {kind: exec, name: health}, notify: true}
- {from: {kind: exec, name: health}, to: {kind: value, name: backend}}
collect:
- rule: backends
  hosts: *lb
  kind: value
  where: {name: backend}
  expect: {min: 1}
  notify: ["svc[haproxy]"]
  gather:
    kind: file
    name: haproxy
    path: /etc/haproxy/haproxy.cfg
    content: |
      listen web
        bind :80
        mode http
        balance roundrobin
        option redispatch
        timeout connect 1s
        timeout client 30s
        timeout server 30s
      {%- for e in exports %}
        server {{ e.host }} {{ e.host }}:{{ e.fields.any }} check
      {%- endfor %}
