language: 3
graph: sharing
resources:
  file:
  - name: /tmp/hosts/
    state: exists
  - name: address
    path: /tmp/address
    content: "{{ me.host }} is at {{ me.facts.ip }}\n"
    export: true
collect:
- rule: addresses
  kind: file
  where: {name: address}
  as: {name: "address-{{ host }}"}
  set:
    path: /tmp/hosts/{{ host }}
