graph: collector
resources:
  file:
  - name: home
    path: /tmp/mgmtA/
    state: exists
collect:
- kind: file
  pattern: /tmp/mgmtA/
