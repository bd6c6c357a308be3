graph: s8c
resources:
  file:
  - name: dir
    path: /tmp/ownC/
    state: exists
  - name: f1c
    path: /tmp/ownC/f1C
    state: exists
    content: |
      i am f1, local on host C
  - name: f2c
    path: /tmp/ownC/f2C
    state: exists
    content: |
      i am f2, local on host C
  - name: "@@f3c"
    path: /tmp/ownC/f3C
    state: exists
    content: |
      i am f3, exported from host C
  - name: "@@f4c"
    path: /tmp/ownC/f4C
    state: exists
    content: |
      i am f4, exported from host C
collect:
- kind: file
  pattern: /tmp/ownC/
