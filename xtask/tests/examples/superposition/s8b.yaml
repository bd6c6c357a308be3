graph: s8b
resources:
  file:
  - name: dir
    path: /tmp/ownB/
    state: exists
  - name: f1b
    path: /tmp/ownB/f1B
    state: exists
    content: |
      i am f1, local on host B
  - name: f2b
    path: /tmp/ownB/f2B
    state: exists
    content: |
      i am f2, local on host B
  - name: "@@f3b"
    path: /tmp/ownB/f3B
    state: exists
    content: |
      i am f3, exported from host B
  - name: "@@f4b"
    path: /tmp/ownB/f4B
    state: exists
    content: |
      i am f4, exported from host B
collect:
- kind: file
  pattern: /tmp/ownB/
