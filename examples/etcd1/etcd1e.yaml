graph: etcd1e
resources:
  file:
  # This directory has no @@, so it is not exported. The agent creates it first.
  - name: dir_e
    path: /tmp/mgmtE/
    state: exists
  - name: "@@filee"
    path: /tmp/mgmtE/fE
    state: exists
    content: |
      i am fE, exported from host E
collect:
- kind: file
  pattern: /tmp/mgmtE/
