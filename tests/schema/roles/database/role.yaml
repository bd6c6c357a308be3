resources:
  pkg: [{name: "{{ item }}", for_each: [postgresql, rsync]}]
  file:
  - {name: /etc/pgpass, mode: "0600", content: "*:*:*:app:{{ vars.db_password }}"}
  - {name: /etc/cron.d/dump, source: dump.cron, if: me.labels.env == "prod"}
