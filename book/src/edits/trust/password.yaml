language: 3
graph: password
resources:
  value:
  - name: db-password
    any: correct horse battery staple
    export: {to: [h3], seal: [any]}
