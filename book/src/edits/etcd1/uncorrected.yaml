graph: etcd1a
resources:
  file:
  # No resource creates the directory /tmp/mgmtA.
  - name: "@@filea"
    path: /tmp/mgmtA/fA
    state: exists
    content: |
      i am fA, exported from host A
collect:
- kind: file
  pattern: /tmp/mgmtA/
