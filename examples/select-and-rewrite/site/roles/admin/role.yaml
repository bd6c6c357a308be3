resources:
  file:
  - {name: /tmp/backup/, state: exists}
  - {name: /tmp/checks/, state: exists}
collect:
- rule: backups
  kind: file
  where: {name: "backup-*", host_groups: web}
  into: /tmp/backup/
