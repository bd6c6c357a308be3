graph: etcd1d
resources:
  file:
  # This directory has no @@, so it is not exported. The agent creates it first.
  - name: dir_d
    path: /tmp/mgmtD/
    state: exists
  - name: "@@filed"
    path: /tmp/mgmtD/fD
    state: exists
    content: |
      i am fD, exported from host D
collect:
- kind: file
  pattern: /tmp/mgmtD/
