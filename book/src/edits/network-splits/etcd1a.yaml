graph: etcd1a
resources:
  file:
  # This directory has no @@, so it is not exported. The agent creates it first.
  - name: dir_a
    path: /tmp/mgmtA/
    state: exists
  - name: "@@filea"
    path: /tmp/mgmtA/fA
    state: exists
    content: |
      i am fA, written while cut off
collect:
- kind: file
  pattern: /tmp/mgmtA/
