language: 3
graph: standalone
resources:
  file:
  - name: folder
    path: /tmp/quorate/
    state: exists
  - name: motd
    path: /tmp/quorate/motd
    state: exists
    content: |
      kept by quorate
  noop:
  - name: done
edges:
- name: last
  from: {kind: file, name: motd}
  to: {kind: noop, name: done}
