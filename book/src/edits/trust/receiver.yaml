resources:
  file:
  - {name: /srv/, state: exists}
collect:
- rule: files
  kind: file
  within: /srv/
