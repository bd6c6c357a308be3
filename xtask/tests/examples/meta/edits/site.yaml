graph: meta
resources:
  exec:
  - name: third-time
    shell: /bin/sh
    cmd: echo try >>/tmp/tries; test "$(grep -c . /tmp/tries)" -ge 3
    meta:
      retries: 5
      delay: 200ms
  - name: one
    cmd: sleep 1
    meta:
      sema: [lock]
  - name: other
    cmd: sleep 1
    meta:
      sema: [lock]
  - name: too-long
    cmd: sleep 60
    meta:
      timeout: 500ms
  file:
  - name: looked-at
    path: /tmp/looked-at
    content: "never written\n"
    meta:
      noop: true
  - name: polled
    path: /tmp/polled
    content: "looked at every five seconds\n"
    meta:
      poll: 5s
