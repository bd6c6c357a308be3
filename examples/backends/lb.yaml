language: 3
graph: lb
resources:
  file:
  - name: /tmp/lb/
    state: exists
  exec:
  - name: reload
    shell: /bin/sh
    cmd: echo reloaded >>/tmp/lb/log
    refreshonly: true
collect:
- rule: backends
  kind: kv
  where: {labels: {role: web}}
  gather:
    kind: file
    name: backends
    path: /tmp/lb/backends.conf
    content: |-
      {% for e in exports %}server {{ e.host }}:{{ e.fields.value }};
      {% endfor %}
  notify: ["exec[reload]"]
