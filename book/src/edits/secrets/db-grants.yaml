collect:
- kind: value
  where: {name: db-user, host_groups: web}
  gather:
    kind: file
    name: grants
    path: /etc/grants.sql
    mode: "0600"
    content: |
      {% for e in exports %}
      GRANT ALL ON app.* TO '{{ e.host }}' IDENTIFIED BY '{{ e.fields.any | regex_replace("[^A-Za-z0-9]", "") }}';
      {% endfor %}
