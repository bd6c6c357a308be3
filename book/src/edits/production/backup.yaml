language: 3
graph: backup
resources:
  cron:
  - name: quorate-backup
    time: daily
    persistent: true
    cmd: |
      umask 077; mkdir -p /srv/backup/snapshots; cd /srv/backup/snapshots || exit
      for host in h1 h2 h3; do
        saved=$(ssh $host quorate cluster snapshot save) && scp "$host:${saved%% *}" . && break
      done && find . -name '*.db' -mtime +30 -delete
