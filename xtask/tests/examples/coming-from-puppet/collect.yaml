graph: collect
resources:
  file:
  - name: /tmp/vhosts/
    state: exists
collect:
- rule: vhosts
  kind: file
  where: {labels: {tag: web}}
  within: /tmp/vhosts/
  set: {mode: "0600"}
