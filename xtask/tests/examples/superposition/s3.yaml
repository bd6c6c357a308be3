graph: s3
resources:
  file:
  - name: "@@x"
    path: /tmp/x
    state: exists
    content: |
      i am x
