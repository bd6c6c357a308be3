language: 3
graph: motd
resources:
  file:
  - {name: motd, path: /etc/motd, content: "{{ me.host }} says hello\n", export: true, hidden: true}
  - {name: issue, path: /etc/issue, content: "the same on all hosts\n", export: true, hidden: true}
  - {name: banner, path: /etc/banner, content: "an exported banner\n", export: true, hidden: true}
