language: 3
graph: site
vars:
  app_workers: 2
  shops: {books: 8001, music: 8002}
overrides:
- hosts: [h1]
  set: {app_workers: 8}
roles:
- role: app
  params: {app_dir: /tmp/app}
