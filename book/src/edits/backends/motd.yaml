language: 3
graph: motd
resources:
  file:
  - {name: "@@motd", path: /etc/motd, content: "{{ me.host }} says hello\n"}
  - {name: "@@issue", path: /etc/issue, content: "the same on all hosts\n"}
  - {name: "@@banner", path: /etc/banner, content: "an exported banner\n"}
