language: 3
graph: notes
resources:
  file:
  - name: /tmp/notes/
    state: exists
  - name: /tmp/notes/{{ me.host }}
    content: "all is well\n"
    export: true
collect:
- rule: notes
  kind: file
  self: exclude
  into: /tmp/notes/
