graph: s2
resources:
  file:
  - name: "@@dir_a"
    path: /tmp/mgmtA/
    state: exists
