resources:
  pkg: [{name: wireguard-tools}]
  exec:
  - name: wg-key
    cmd: umask 077; cd /etc/wireguard && wg genkey | tee key | wg pubkey >key.pub
    shell: /bin/sh
    creates: /etc/wireguard/key
    after: pkg[wireguard-tools]
  output:
  - {name: public, file: /etc/wireguard/key.pub, after: "exec[wg-key]"}
  value:
  - name: wg-peer
    any: "{{ outputs.public }}"
    export: {seal: [], lifetime: permanent, labels: {ip: "{{ me.facts.ip }}"}}
collect:
- kind: value
  where: {name: wg-peer}
  self: exclude
  after: pkg[wireguard-tools]
  gather: {kind: file, name: wg0, path: /etc/wireguard/wg0.conf, mode: "0600", template: wg0.conf}
