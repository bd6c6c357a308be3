language: 3
graph: trust
resources:
  line:
  - name: "{{ me.host }}-{{ me.facts.ip }}"
    hosts: [h2, h3]
    file: /etc/hosts
    content: "{{ me.facts.ip }} {{ me.host }}.lan"
    hidden: true
    export: true
collect:
- rule: addresses
  kind: line
  where: {host: [h2, h3]}
  set: {file: /tmp/hosts}
  gone: remove
  allow: [power, remove]
