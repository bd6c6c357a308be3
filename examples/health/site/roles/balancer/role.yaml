resources:
  pkg: [{name: haproxy}]
  svc: [{name: haproxy, state: running}]
collect:
- rule: backends
  kind: value
  where: {name: backend}
  expect: {min: 1}
  notify: svc[haproxy]
  gather:
    kind: file
    name: haproxy
    path: /etc/haproxy/haproxy.cfg
    content: |
      listen shop
        bind :80
        mode http
        retries 0
        timeout connect 5s
        timeout client 30s
        timeout server 30s
      {% for e in exports %}
        server {{ e.host }} {{ e.fields.any }}
      {% endfor %}
