graph: collector
resources:
  file:
  - name: /tmp/all/
    state: exists
  - name: banner
    path: /tmp/all/banner
    content: "a banner of h1\n"
collect:
- rule: all
  kind: file
  into: /tmp/all/
  conflict: {prefer: [h3]}
