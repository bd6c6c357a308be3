resources:
  pkg: [{name: openssh-server}]
  output:
  - {name: key, file: /etc/ssh/ssh_host_ed25519_key.pub, after: "pkg[openssh-server]"}
  value:
  - {name: host-key, any: "{{ outputs.key }}", export: {lifetime: permanent}}
collect:
- kind: value
  where: {name: host-key}
  after: pkg[openssh-server]
  gather:
    kind: file
    name: known-hosts
    path: /etc/ssh/ssh_known_hosts
    content: |
      {% for e in exports %}
      {{ e.host }},{{ e.host }}.lan {{ e.fields.any }}
      {% endfor %}
