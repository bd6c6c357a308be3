params:
  open_ports: [22, 80, 443]
  servers: 10.0.0.0/24
  deployers: 10.0.1.0/24
resources:
  pkg: [{name: nftables}]
  svc: [{name: nftables, state: running, startup: enabled}]
  file:
  - name: /etc/nftables.conf
    validate: nft -c -f %s
    # `add table` keeps `delete table` from failing on the first run.
    content: |
      add table inet firewall
      delete table inet firewall
      table inet firewall {
        chain input {
          type filter hook input priority filter; policy drop;
          ct state established,related accept
          iif lo accept
          meta l4proto { icmp, icmpv6 } accept
          tcp dport { {{ open_ports | join(", ") }} } accept
          ip saddr {{ servers }} tcp dport 2379-2381 accept
          ip saddr {{ deployers }} tcp dport { 2379, 2381 } accept
        }
      }
  # Debian's unit deletes all tables when it stops or restarts.
  - name: /etc/systemd/system/nftables.service.d/own-table.conf
    parents: true
    content: |
      [Service]
      ExecStop=
      ExecStop=-/usr/sbin/nft delete table inet firewall
