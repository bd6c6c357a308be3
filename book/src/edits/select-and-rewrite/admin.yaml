resources:
  file:
  - {name: /tmp/backup/, state: exists}
  - {name: /tmp/checks/, state: exists}
collect:
- rule: backups
  kind: file
  where: {name: "backup-*", host_groups: web}
  into: /tmp/backup/
- rule: checks
  kind: file
  where: {labels: {for: monitoring}}
  take: [content]
  as: {name: "check-{{ host }}"}
  set:
    path: "/tmp/checks/{{ host }}.conf"
    mode: "0640"
