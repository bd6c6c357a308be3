language: 3
graph: exporter
resources:
  file:
  - name: dir_a
    path: /tmp/mgmtA/
    state: exists
    hidden: true
    export: true
  - name: dir_b
    path: /tmp/mgmtB/
    state: exists
    hidden: true
    export: true
  - name: filea
    path: /tmp/elsewhere/fA
    content: "i am fA, exported from host A\n"
    hidden: true
    export: {labels: {of: web}}
  - name: fileb
    path: /tmp/elsewhere/fB
    content: "i am fB, exported from host A\n"
    mode: "0600"
    hidden: true
    export: {labels: {of: db}}
