graph: local
resources:
  file:
  - name: /tmp/app/
    state: exists
  - name: conf
    path: /tmp/app/app.conf
    content: "listen 80\n"
    mode: "0640"
  exec:
  - name: reload
    cmd: touch /tmp/app/reloaded
    refreshonly: true
edges:
- from: {kind: file, name: conf}
  to: {kind: exec, name: reload}
  notify: true
