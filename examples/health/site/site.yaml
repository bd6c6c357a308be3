language: 3
graph: health
vars:
  release: 1
roles:
- {role: shop, hosts: [h2, h3]}
- {role: balancer, hosts: [h1]}
