language: 3
graph: trust
roles:
- {role: sender, hosts: [h2]}
- {role: receiver, hosts: [h1, h3]}
