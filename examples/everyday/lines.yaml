graph: lines
resources:
  line:
  - name: address
    file: /tmp/hosts
    content: replaced by the export
    hidden: true
    export:
      as: "{{ me.host }}-{{ me.labels.ip }}"
      set: {content: "{{ me.labels.ip }} {{ me.host }}.lan"}
collect:
- rule: addresses
  kind: line
  where: {host: "h*"}
  set: {file: /tmp/hosts}
  gone: remove
  allow: [power, remove]
