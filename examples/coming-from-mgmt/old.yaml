graph: old
remote: "ssh://root@example.com:22"
resources:
  file:
  - name: folder
    path: /tmp/old/
    state: exists
  - name: greeting
    path: /tmp/old/greeting
    content: "hello\n"
    mod: "0600"
    meta:
      noop: true
  exec:
  - name: look
    cmd: /bin/ls /tmp/old
    pollint: 0
  net:
  - name: eth0
    state: up
edges:
- name: e1
  from: {kind: file, name: greeting}
  to: {kind: exec, name: look}
