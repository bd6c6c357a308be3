resources:
  group:
  - {name: developers, gid: 2000}
