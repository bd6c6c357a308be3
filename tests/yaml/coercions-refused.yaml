graph: [a]
resources:
  file:
  - name: [a]
  - name: /tmp/x
    content: {a: b}
  timer:
  - name: fraction
    interval: 2.9
  - name: quoted
    interval: "03"
  - name: octal
    interval: 08
  - name: huge
    interval: 99999999999999999999
  - name: text
    interval: soon
  - name: list
    interval: [3]
  exec:
  - name: arguments
    cmd: echo
    args: one two
    env: [A, B]
  - name: empty argument
    cmd: echo
    args: [a, ~, [b]]
    env: {A: , B: {}}
  - name: fine
    cmd: echo
    meta: {noop: 1}
