resources:
  value:
  - name: backend
    any: "{{ me.facts.ip }}:80"
    export: true
