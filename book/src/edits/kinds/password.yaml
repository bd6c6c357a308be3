resources:
  password:
  - {name: session, length: 32}
  file:
  - name: /etc/shop-session.key
    mode: "0600"
    recv:
      content: {kind: password, name: session, key: password}
