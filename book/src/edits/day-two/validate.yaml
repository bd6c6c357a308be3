graph: validate
resources:
  file:
  - name: /tmp/job.new
    content: &script "if then\n"
  - name: /tmp/job.sh
    content: *script
  exec:
  - name: check
    cmd: /bin/sh -n /tmp/job.new
edges:
- from: {kind: file, name: /tmp/job.new}
  to: {kind: exec, name: check}
  notify: true
- from: {kind: exec, name: check}
  to: {kind: file, name: /tmp/job.sh}
