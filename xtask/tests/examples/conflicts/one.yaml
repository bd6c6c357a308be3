graph: one
resources:
  file:
  - name: motd
    path: /etc/motd
    content: "h2 says hello\n"
    hidden: true
    export: true
  - name: issue
    path: /etc/issue
    content: "the same on all hosts\n"
    hidden: true
    export: true
  - name: banner
    path: /etc/banner
    content: "a banner of h2\n"
    hidden: true
    export: true
