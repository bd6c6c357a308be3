resources:
  probe:
  - {name: database, host: db1, port: 5432, timeout: 2m}
  - {name: health, url: "http://127.0.0.1:8080/health", every: 2s, after: "svc[shop]"}
  svc:
  - {name: shop, state: running}
