graph: site
resources:
  file:
  - name: /tmp/motd
    source: files/motd          # a file of this directory
  - name: /tmp/issue
    template: files/issue       # each host fills in its own name
  exec:
  - {name: health, cmd: /bin/false, hosts: [h2]}
