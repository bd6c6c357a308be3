graph: site
graph: other
resources:
  file:
  - name: /tmp/x
    content: one
    content: two
  noop:
  - name: a
  file:
  - name: /tmp/y
    stat: exists
edges:
# Both lists of files are read, so the ends of this edge exist.
- from: {kind: file, name: /tmp/x}
  to: {kind: file, name: /tmp/y}
