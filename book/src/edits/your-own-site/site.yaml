language: 3
graph: my-site
groups:
  web: [web1, web2, web3]
  lb: [lb1]
roles:
- {role: web, hosts: {groups: web}}
- {role: balancer, hosts: {groups: lb}}
