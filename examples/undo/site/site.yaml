language: 3
graph: site
resources:
  file: [{name: /tmp/motd, content: "hello\n"}]
