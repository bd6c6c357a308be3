resources:
  timer:
  - {name: hourly, interval: 1h, notify: "exec[fetch-prices]"}
  exec:
  - {name: fetch-prices, cmd: /opt/shop/fetch-prices, refreshonly: true}
