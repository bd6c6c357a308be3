language: 3
graph: notes
resources:
  file:
  - name: /tmp/notes/
    state: exists
  - name: "@@note-{{ me.host }}"
    path: /tmp/notes/{{ me.host }}
    content: "all is well\n"
collect:
- rule: notes
  kind: file
  into: /tmp/notes/
