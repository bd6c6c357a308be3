graph: site
resources:
  File:
  - name: /tmp/a
  exce:
  - name: b
  zzzzzzz:
  - name: c
edges:
# The kinds above were reported; an edge to their resources is not a second mistake.
- from: {kind: File, name: /tmp/a}
  to: {kind: exce, name: b}
- from: {kind: fil, name: /tmp/a}
  to: {kind: zzzzzzz, name: c}
collect:
- kind: fille
