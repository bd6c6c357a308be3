graph: s5
resources:
  file:
  - name: "@@dir"
    path: /path/to/a/hidden/dir
    state: exists
    content: |
      i am dir
