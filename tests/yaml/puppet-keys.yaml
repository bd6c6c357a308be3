graph: site
resources:
  file:
  - {name: /a, ensure: file}
  exec:
  - {name: b, cmd: /bin/true, require: a, onlyif: /bin/true, unless: /bin/false}
