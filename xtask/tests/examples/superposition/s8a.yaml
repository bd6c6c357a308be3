graph: s8a
resources:
  file:
  - name: dir
    path: /tmp/ownA/
    state: exists
  - name: f1a
    path: /tmp/ownA/f1A
    state: exists
    content: |
      i am f1, local on host A
  - name: f2a
    path: /tmp/ownA/f2A
    state: exists
    content: |
      i am f2, local on host A
  - name: "@@f3a"
    path: /tmp/ownA/f3A
    state: exists
    content: |
      i am f3, exported from host A
  - name: "@@f4a"
    path: /tmp/ownA/f4A
    state: exists
    content: |
      i am f4, exported from host A
collect:
- kind: file
  pattern: /tmp/ownA/
