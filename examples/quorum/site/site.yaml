language: 3
graph: quorum
groups:
  zookeeper: [h1, h2, h3]
vars:
  ids: {h1: 1, h2: 2, h3: 3, h4: 4}
roles:
- {role: zookeeper, hosts: {groups: zookeeper}}
