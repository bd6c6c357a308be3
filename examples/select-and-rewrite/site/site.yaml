language: 3
graph: my-site
groups:
  web: [h2, h3]
roles:
- {role: web, hosts: {groups: web}}
- {role: admin, hosts: [h1]}
