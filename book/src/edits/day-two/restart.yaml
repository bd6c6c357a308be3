graph: restart
resources:
  file:
  - name: /tmp/app/
    state: exists
  - name: conf
    path: /tmp/app/app.conf
    content: "listen 8080\n"
  exec:
  - name: restart
    shell: /bin/sh
    cmd: echo restarted >>/tmp/app/log
    refreshonly: true
edges:
- from: {kind: file, name: conf}
  to: {kind: exec, name: restart}
  notify: true
