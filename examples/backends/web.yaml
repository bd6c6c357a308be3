language: 3
graph: web
resources:
  kv:
  - name: backend
    value: "8080"
    hidden: true
    export: {to: [h1], labels: {role: web}}
