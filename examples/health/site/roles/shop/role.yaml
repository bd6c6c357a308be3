resources:
  file:
  - {name: /usr/local/bin/shop, template: shop.pl, mode: "0755", notify: "svc[shop]"}
  - name: /etc/systemd/system/shop.service
    content: |
      [Service]
      ExecStart=/usr/local/bin/shop
      User=www-data
  svc:
  - name: shop
    state: running
  probe:
  - name: health
    url: http://127.0.0.1:8080/
    every: 1s
    after: svc[shop]
  value:
  - name: backend
    any: "{{ me.facts.ip }}:8080"
    after: probe[health]
    export:
      while: probe[health]
