resources:
  pkg: [{name: haproxy}]
  svc: [{name: haproxy, state: running}]
collect:
- rule: redis
  kind: value
  lists:
    writes: {where: {name: redis-primary}, expect: {min: 1}}
    reads: {where: {name: redis}, expect: {min: 1}}
  notify: svc[haproxy]
  gather:
    kind: file
    name: haproxy
    path: /etc/haproxy/haproxy.cfg
    content: |
      defaults
        timeout connect 1s
        timeout client 1m
        timeout server 1m
      {% for list, port in [("writes", 7000), ("reads", 7001)] %}
      listen {{ list }}
        bind :{{ port }}
      {% for e in lists[list] %}
        server {{ e.host }} {{ e.fields.any }}
      {% endfor %}
      {% endfor %}
