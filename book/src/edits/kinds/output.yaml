resources:
  output:
  - {name: machine_id, file: /etc/machine-id}
  file:
  - {name: /etc/shop.env, content: "NODE_ID={{ outputs.machine_id }}\n"}
