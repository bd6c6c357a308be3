language: 3
graph: within
resources:
  file:
  - {name: /srv/, state: exists}
collect:
- rule: files
  kind: file
  within: /srv/
