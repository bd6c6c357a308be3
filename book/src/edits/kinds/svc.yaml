resources:
  svc:
  - {name: nginx, state: running, startup: enabled}
  - {name: shop, state: running, config: [/srv/shop/app.ini], refresh: restart}
