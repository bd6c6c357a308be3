resources:
  pkg: [{name: haproxy, before: rule:backends}]
  svc: [{name: haproxy, state: running}]
collect:
- rule: backends
  kind: value
  where: {name: backend, host_labels: {env: "{{ me.labels.env }}"}}
  notify: svc[haproxy]
  gather: {kind: file, name: haproxy, path: /etc/haproxy/haproxy.cfg, template: haproxy.cfg}
