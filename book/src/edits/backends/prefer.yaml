language: 3
graph: all
resources:
  file:
  - {name: /tmp/all/, state: exists}
  - {name: banner, path: /tmp/all/banner, content: "a local banner\n"}
collect:
- rule: all
  kind: file
  into: /tmp/all/
  conflict: {prefer: [h3]}
