graph: exporter
resources:
  file:
  - name: db-password
    path: /etc/app/db-password
    content: "correct horse battery staple\n"
    hidden: true
    export: {to: ["h*"], seal: [content, mode]}
    mode: "0600"
