graph: s7
resources:
  file:
  - name: dir_a
    path: /tmp/mgmtA/
    state: exists
  - name: "@@filea"
    path: /tmp/mgmtA/fA
    state: exists
    content: |
      i am fA, exported from host A
collect:
- kind: file
  pattern: /tmp/mgmtA/
