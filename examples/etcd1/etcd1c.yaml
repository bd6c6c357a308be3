graph: etcd1c
resources:
  file:
  # This directory has no @@, so it is not exported. The agent creates it first.
  - name: dir_c
    path: /tmp/mgmtC/
    state: exists
  - name: "@@filec"
    path: /tmp/mgmtC/fC
    state: exists
    content: |
      i am fC, exported from host C
collect:
- kind: file
  pattern: /tmp/mgmtC/
