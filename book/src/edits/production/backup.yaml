language: 3
graph: backup
resources:
  cron:
  - name: quorate-backup
    time: daily
    persistent: true
    cmd: |
      mkdir -p /srv/backup && cd /srv/backup || exit
      for host in h1 h2 h3; do
        quorate cluster snapshot fetch ssh://$host $(date -I).db && break
      done && find . -name '*.db' -mtime +30 -delete
