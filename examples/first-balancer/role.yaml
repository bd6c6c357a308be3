resources:
  pkg: [{name: haproxy}]
  svc: [{name: haproxy, state: running, startup: enabled}]
collect:
- rule: backends
  kind: value
  where: {name: backend, host_groups: web}
  expect: {min: 1}
  notify: svc[haproxy]
  gather:
    kind: file
    name: haproxy
    path: /etc/haproxy/haproxy.cfg
    template: haproxy.cfg
    validate: haproxy -c -f %s
