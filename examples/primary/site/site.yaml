language: 3
graph: primary
vars:
  first_primary: h2
  maxmemory: 64mb
  accepted_passwords: [one]
  used_password: one
  vault:
overrides:
- hosts: [h1, h2, h3, h4]
  secrets: {vault: secrets/vault.age}
roles:
- {role: redis, hosts: [h2, h3, h4]}
- {role: proxy, hosts: [h1]}
resources:
  file:
  - {name: /etc/shop.password, hosts: [h1], mode: "0600", content: "{{ vault[used_password] }}"}
