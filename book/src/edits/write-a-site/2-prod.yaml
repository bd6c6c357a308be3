# yaml-language-server: $schema=schema/site.json
language: 3
graph: shop
groups:
  prod: [h1, h2]
  stage: [h3]
  web: [h2, h3]
vars:
  root: /tmp/quorate-demo
  workers: "{{ me.facts.cpus }}"
  ports: {shop: 8001, blog: 8002}
  queues:                         # no default
overrides:
- hosts: {groups: prod}
  set: {queues: [mail, orders]}
- hosts: {groups: stage}
  set: {workers: 1}
  add: {ports: {beta: 8003}}
roles:
- base
- {role: web, hosts: {groups: web}, after: "role:base"}
- role: worker
  hosts: {groups: prod}
  for_each: queues
  name: "{{ item }}"
  params: {threads: 4}
