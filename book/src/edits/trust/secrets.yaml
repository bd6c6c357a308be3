language: 3
graph: secrets
resources:
  file:
  - {name: /srv/, state: exists}
collect:
- rule: secrets
  kind: file
  where: {host: h2, name: db-password}
  set: {path: "/srv/{{ name }}"}
