graph: collector
resources:
  file:
  - name: /tmp/in/
    state: exists
collect:
- rule: secrets
  kind: file
  set: {path: "/tmp/in/{{ name }}"}
