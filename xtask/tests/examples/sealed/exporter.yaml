graph: exporter
resources:
  file:
  - name: db-password
    path: /etc/app/db-password
    content: "correct horse battery staple\n"
    mode: "0600"
    hidden: true
    export: {to: [h2], seal: [content]}
