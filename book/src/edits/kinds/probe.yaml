resources:
  probe:
  - {name: database, host: db1, port: 5432, timeout: 2m}
  - {name: health, url: "http://127.0.0.1:8080/health", every: 2s, after: "svc[shop]"}
  - name: replication
    cmd: redis-cli info replication | grep master_link_status:up
    shell: /bin/sh
    user: redis
    every: 5s
  svc:
  - {name: shop, state: running}
