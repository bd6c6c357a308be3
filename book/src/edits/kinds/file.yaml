resources:
  file:
  - {name: /etc/shop/, state: exists}
  - name: /etc/shop/shop.conf
    content: "listen {{ me.facts.ip }}:8080\n"
    group: www-data
    mode: "0640"
  - {name: /opt/shop, symlink: true, source: /opt/shop-1.4}
  - {name: /etc/motd, state: absent}
