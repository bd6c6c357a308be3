graph: habits of other tools
resources:
  exec:
  - {name: a, timeout: 30s}
  - {name: b, timeout: 500ms}
  timer:
  - {name: c, interval: 5m}
  file:
  - {name: /tmp/d, state: directory}
  - {name: /tmp/e, content: x, export: [h2]}
  - {name: /tmp/f, recv: {kind: exec, name: a, key: stdout}}
  edges: []
collect:
- kind: file
  within: /tmp/
  where: {if: "{{ host == 'a' }}"}
