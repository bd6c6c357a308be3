language: 3
graph: shop
groups: {web: [h1, h2]}
roles:
- {role: tools, before: ["role:web", "role:balancer"]}
- {role: web, puppet: "profile::web", params: {port: 8080}, hosts: {groups: web}}
- {role: balancer, puppet: "profile::balancer", hosts: [h1]}
collect:
- {kind: puppet, hosts: [h1], where: {host_groups: web}, allow: [power, unauthenticated]}
