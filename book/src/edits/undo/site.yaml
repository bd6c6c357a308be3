language: 3
graph: shop
gone: remove
resources:
  file:
  - name: /tmp/backup.sh
    content: "echo saved\n"
    validate: sh -n %s
  setting:
  - {name: workers, file: /tmp/app.ini, value: 8}
roles:
- {role: cache, hosts: {labels: {role: cache}}}
