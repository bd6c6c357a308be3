language: 3
graph: one
collect:
- rule: only-a
  kind: file
  where: {name: dir_a}
  within: /tmp/
