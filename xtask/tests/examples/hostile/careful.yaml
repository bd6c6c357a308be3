graph: careful
resources:
  file:
  - name: /tmp/in/
    state: exists
collect:
- rule: files
  kind: file
  set: {path: "/tmp/in/{{ name }}"}
