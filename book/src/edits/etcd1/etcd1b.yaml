graph: etcd1b
resources:
  file:
  # This directory has no @@, so it is not exported. The agent creates it first.
  - name: dir_b
    path: /tmp/mgmtB/
    state: exists
  - name: "@@fileb"
    path: /tmp/mgmtB/fB
    state: exists
    content: |
      i am fB, exported from host B, changed
collect:
- kind: file
  pattern: /tmp/mgmtB/
