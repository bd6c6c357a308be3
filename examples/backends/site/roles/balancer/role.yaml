resources:
  exec:
  - {name: reload, cmd: touch /tmp/reloaded, refreshonly: true}
collect:
- rule: backends
  kind: value
  where: {name: backend, host_groups: web}
  expect: {min: 1}
  notify: exec[reload]
  gather:
    kind: file
    name: backends
    path: /tmp/backends.conf
    content: |
      {% for e in exports %}
      server {{ e.host }} {{ e.fields.any }}
      {% endfor %}
