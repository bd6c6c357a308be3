language: 3
graph: site
gone: remove
confirm: true
resources:
  file: [{name: /tmp/motd, content: "hello\n"}]
