language: 3
graph: everyday
groups:
  web: [h2, h3]
  stage: [h3]
roles:
- users
- chores
- etc-hosts
- known-hosts
- wireguard
- prometheus
- {role: certificate, hosts: [h1]}
- {role: web, hosts: {groups: web}}
- {role: tls, hosts: {groups: web}}
vars:
  vpn: {h1: 10.8.0.1, h2: 10.8.0.2, h3: 10.8.0.3}
  sites: [shop, blog]
  domain: example.org
overrides:
- hosts: {groups: stage}
  set: {domain: stage.example.org}
  add: {sites: [preview]}
