language: 2
graph: site
vars:
  workers: 2
  shops: {books: 8001, music: 8002}
overrides:
- hosts: [h1]
  set: {workers: 8}
roles:
- role: app
  params: {dir: /tmp/app}
