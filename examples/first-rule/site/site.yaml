language: 3
graph: first-rule
resources:
  value:
  - name: address
    any: "{{ me.facts.ip }}"
    export: true
collect:
- rule: addresses
  kind: value
  where: {name: address}
  gather:
    kind: file
    name: hosts
    path: /etc/hosts
    content: |
      127.0.0.1 localhost
      ::1 localhost ip6-localhost ip6-loopback
      {% for e in exports %}
      {{ e.fields.any }} {{ e.host }}.lan {{ e.host }}
      {% endfor %}
