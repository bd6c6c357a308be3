resources:
  value:
  - {name: node-exporter, any: "{{ me.facts.ip }}:9100", export: {lifetime: permanent}}
collect:
- hosts: [h1]
  kind: value
  where: {name: node-exporter}
  gather:
    kind: file
    name: targets
    path: /etc/prometheus/nodes.json
    parents: true
    content: |
      {{ [{"targets": exports | map(attribute="fields.any") | list}] | to_json(indent=2) }}
