language: 3
graph: site
resources:
  file:
  - name: /tmp/motd
    source: files/motd          # a file of this directory
  - name: /tmp/issue
    template: files/issue       # each host fills in its own name
  - name: /tmp/backup.conf
    source: files/backup.conf
    hosts: [h3]                 # only on this host
