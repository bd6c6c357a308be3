language: 3
graph: standalone
resources:
  file:
  - name: /tmp/quorate/
    state: exists
  - name: motd
    path: /tmp/quorate/motd
    content: |
      kept by quorate
