language: 3
graph: secrets
groups:
  web: [h2]
vars:
  api_key:
overrides:
- hosts: {groups: web}
  secrets: {api_key: secrets/api.age}
resources:
  file:
  - name: /etc/app.env
    hosts: {groups: web}
    mode: "0600"
    content: "API_KEY={{ api_key | trim }}\n"
