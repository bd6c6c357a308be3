resources:
  exec:
  - {name: init-db, cmd: /opt/shop/init-db, creates: /var/lib/shop/db}
  - name: create-role
    user: postgres
    cmd: createuser shop
    nifcmd: psql -Atc '\du' | grep -q '^shop|'
    nifshell: /bin/sh
