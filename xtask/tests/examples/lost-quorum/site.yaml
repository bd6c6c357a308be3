graph: prices
resources:
  kv:
  - name: price
    value: "12"
