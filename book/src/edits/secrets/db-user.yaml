resources:
  password: [{name: db-user}]
  file:
  - name: /etc/db-user-password
    mode: "0600"
    recv: {content: {kind: password, name: db-user, key: password}}
  output:
  - {name: password, file: /etc/db-user-password}
  value:
  - name: db-user
    any: "{{ outputs.password }}"
    export: {to: [h1], seal: [any], lifetime: permanent}
