graph: other
resources:
  file:
  - name: motd
    path: /etc/motd
    content: "h3 says hello\n"
    hidden: true
    export: true
  - name: issue
    path: /etc/issue
    content: "the same on all hosts\n"
    hidden: true
    export: true
