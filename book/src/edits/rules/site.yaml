language: 3
graph: balancer
collect:
- rule: backends
  kind: value
  where: {name: backend, host: "web*"}
  gather:
    kind: file
    name: backends
    path: /etc/backends.conf
    content: |
      {% for e in exports %}
      server {{ e.fields.any }};
      {% endfor %}
