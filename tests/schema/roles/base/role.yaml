resources:
  file:
  - name: /etc/ssh/admins
    content: |
      {% for user, key in vars.admins | items %}
      {{ key }} {{ user }}
      {% endfor %}
  output: [{name: key, file: /etc/ssh/ssh_host_ed25519_key.pub}]
  value: [{name: host-key, any: "{{ me.host }} {{ outputs.key }}", export: {lifetime: permanent}}]
collect:
- kind: value
  where: {name: host-key}
  gather:
    kind: file
    name: known-hosts
    path: /etc/ssh/ssh_known_hosts
    content: "{{ exports | join('\\n', 'fields.any') }}\n"
