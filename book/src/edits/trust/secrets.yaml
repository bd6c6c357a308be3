language: 3
graph: secrets
resources:
  file:
  - {name: /srv/, state: exists}
collect:
- rule: secrets
  kind: value
  where: {host: h2, name: db-password}
  gather:
    kind: file
    name: db-password
    path: /srv/db-password
    mode: "0600"
    content: "{% for e in exports %}{{ e.fields.any }}\n{% endfor %}"
