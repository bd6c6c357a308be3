graph: s6
resources:
  file:
  - name: "@@filea"
    path: /tmp/mgmtA/fA
    state: exists
    content: |
      i am fA, exported from host A
  - name: "@@dir_a"
    path: /tmp/mgmtA/
    state: exists
  - name: "@@dir_b"
    path: /tmp/mgmtB/
    state: exists
  - name: "@@dir_c"
    path: /tmp/mgmtC/
    state: exists
  - name: "@@dir_d"
    path: /tmp/mgmtD/
    state: exists
  - name: "@@dir_e"
    path: /tmp/mgmtE/
    state: exists
collect:
- kind: file
  pattern: /tmp/mgmtA/
