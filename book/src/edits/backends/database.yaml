resources:
  value:
  - name: database
    any: "{{ me.facts.ip }}:5432"
    export: {lifetime: permanent}
