graph: one
resources:
  file:
  - name: "@@x"
    path: /tmp/x
    state: exists
    content: |
      i am x
  - name: "@@z"
    path: /tmp/xy/z
    state: exists
    content: |
      i am z
  - name: "@@dir"
    path: /path/to/a/hidden/dir
    state: exists
    content: |
      i am dir
collect:
- kind: file
  pattern: /tmp/mgmtA/
