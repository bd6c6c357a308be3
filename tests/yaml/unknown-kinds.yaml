graph: site
resources:
  File:
  - name: /tmp/a
  exce:
  - name: b
  zzzzzzz:
  - name: c
edges:
# The unknown kinds above are reported once, and not again for this edge.
- from: {kind: File, name: /tmp/a}
  to: {kind: exce, name: b}
- from: {kind: fil, name: /tmp/a}
  to: {kind: zzzzzzz, name: c}
collect:
- kind: fille
