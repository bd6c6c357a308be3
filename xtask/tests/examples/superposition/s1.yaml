graph: s1
resources:
  file:
  - name: "@@filea"
    path: /tmp/mgmtA/fA
    state: exists
    content: |
      i am fA, exported from host A
