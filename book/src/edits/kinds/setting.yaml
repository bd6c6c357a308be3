resources:
  setting:
  - {name: work_mem, file: /etc/postgresql/17/main/postgresql.conf, value: 64MB}
  - {name: log-driver, file: /etc/docker/daemon.json, value: journald}
