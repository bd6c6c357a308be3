language: 3
graph: shop
resources:
  file:
  - {name: /etc/motd, content: "Welcome\n"}
  exec:
  - {name: prices, cmd: "wget -q -O /root/prices http://h1:8000/prices", hosts: [h2, h3]}
