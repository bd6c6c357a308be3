graph: collector
resources: {}
collect:
- rule: files
  kind: file
  set:
    path: /srv/{{ host }}/{{ name }}
    parents: true
