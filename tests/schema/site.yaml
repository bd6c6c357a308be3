language: 2
graph: site
vars:                                   # every variable, with its default
  domain:                               # no default
  db_password:
  workers: "{{ me.facts.cpus }}"
  admins: {ann: ssh-ed25519 AAAA1}
  sites: {shop: 8001, blog: 8002}
overrides:                              # from top to bottom; the last one wins
- hosts: {labels: {env: prod}}
  set: {domain: example.org}
- hosts: {labels: {env: stage}}
  set: {domain: stage.example.org}
  add: {admins: {bob: ssh-ed25519 AAAA2}}
- hosts: {labels: {env: prod, role: [web, db]}}
  secrets: {db_password: secrets/db-prod.age}
- hosts: {labels: {env: stage, role: [web, db]}}
  secrets: {db_password: secrets/db-stage.age}
- hosts: [web07]
  set: {workers: 2}
roles:
- {role: base}
- {role: web, hosts: {labels: {role: web}}, after: role:base}
- {role: balancer, hosts: {labels: {role: lb}}}
- {role: database, hosts: {labels: {role: db}}}
