resources:
  print:
  - {name: groups, msg: "This host is in {{ me.groups }}"}
