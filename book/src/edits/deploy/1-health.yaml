language: 3
graph: site
resources:
  file:
  - {name: /tmp/motd, source: files/motd}
  - {name: /tmp/issue, template: files/issue, notify: "exec[health]"}
  - {name: /tmp/backup.conf, source: files/backup.conf, hosts: [h3]}
  exec:
  - {name: health, cmd: "grep -q {{ me.host }} /tmp/issue"}
