resources:
  kv:
  - {name: schema-version, value: 42, skiplessthan: true}
