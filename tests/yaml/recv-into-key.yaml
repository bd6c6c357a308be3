graph: a field that is named like a key of recv
resources:
  value:
  - {name: chosen, any: colour}
  kv:
  - name: setting
    value: blue
    recv:
      key: {kind: value, name: chosen, key: any}
