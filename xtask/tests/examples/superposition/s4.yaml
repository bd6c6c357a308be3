graph: s4
resources:
  file:
  - name: "@@z"
    path: /tmp/xy/z
    state: exists
    content: |
      i am z
