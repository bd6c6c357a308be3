language: 3
graph: my-site
groups:
  web: [web1, web2, web3]
roles:
- {role: web, hosts: {groups: web}}
