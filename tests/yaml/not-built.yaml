graph: site
resources:
  net:
  - name: sshd
    state: running
  file:
  - name: /tmp/tree/
    state: exists
    selinux: system_u:object_r:tmp_t:s0
  exec:
  - name: "true"
    user: nobody
edges:
- from: {kind: net, name: sshd}
  to: {kind: net, name: vim}
