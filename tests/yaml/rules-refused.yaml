graph: site
resources:
  file:
  - name: a
    path: /a
    hosts: web1
    export:
      to: ["[web"]
      channel: Sites
      as: "{{ host }}"
      labels: {Role: web}
      set: {colour: red}
      only: [size]
      lifetime: 1s
      when: soon
      seal: [content]
      too: []
collect:
- rule: a b
  kind: file
  into: srv
  within: /srv
- rule: r
  kind: [file, flie]
  where: {nme: a, name: {glub: x}, host: "{a", labels: {role: {regex: "("}}, if: "name ="}
  take: [content]
  drop: [mode]
  set: {size: 3, mode: "{{ lables.mode }}"}
  allow: [pwer]
  self: never
  conflict: fight
  gone: away
  expect: {min: 3, max: 1, hold: soon}
  wait: {quiet: 0s, maximum: 3s}
  after: [nothing]
  notfy: [x]
- rule: r
  kind: noop
- rule: g
  kind: kv
  as: {nme: x}
  gather: {kind: file, name: up, path: "/{{ exports|length }}"}
