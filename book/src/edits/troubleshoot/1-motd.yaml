graph: site
resources:
  file:
  - {name: /etc/motd, content: "Welcome\n"}
