gone: remove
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
    content: |
      flush ruleset
      table inet filter {
        chain input {
          type filter hook input priority filter; policy drop;
          ct state established,related accept
          iif lo accept
          meta l4proto { icmp, ipv6-icmp } accept
          tcp dport { {{ open_ports | join(", ") }} } accept
          ip saddr {{ servers }} tcp dport 2379-2381 accept
          ip saddr {{ deployers }} tcp dport { 2379, 2381 } accept
        }
      }
