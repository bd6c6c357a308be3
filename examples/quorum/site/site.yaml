language: 3
graph: quorum
vars:
  ids: {h1: 1, h2: 2, h3: 3}
  version: "3.9.*"
  heap: 64m
roles:
- {role: zookeeper, hosts: [h1, h2, h3]}
