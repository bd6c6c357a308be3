resources:
  value:
  - {name: backend, any: "{{ me.facts.ip }}:8080", export: true}
