graph: password
resources:
  password:
  - name: db
    length: 20
  file:
  - name: /tmp/db-password
    mode: "0600"
    recv:
      content: {kind: password, name: db, key: password}
