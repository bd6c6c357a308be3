graph: site
resources:
  file:
  - {name: /etc/motd, content: "Welcome\n"}
  exec:
  - {name: prices, cmd: "wget -q -O /root/prices http://h3:8000/prices"}
