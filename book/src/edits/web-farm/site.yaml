language: 3
graph: web-farm
groups:
  lb: [h1]
  web: [h2, h3, h4]
vars:
  release: 2
  stats_password:
overrides:
- hosts: {groups: lb}
  secrets: {stats_password: secrets/stats.age}
resources:
  pkg: [{name: curl}]
roles:
- {role: web, hosts: {groups: web}, params: {port: 8080}}
- {role: balancer, hosts: {groups: lb}}
