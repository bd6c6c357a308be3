resources:
  pkg: [{name: openssh-server}]
  user: [{name: vault, shell: /bin/sh}]
  exec:
  - name: backup-key
    hosts: [h1]
    shell: /bin/sh
    cmd: ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/backup_key
    creates: /etc/ssh/backup_key
    after: pkg[openssh-server]
  output:
  - {name: public, hosts: [h1], file: /etc/ssh/backup_key.pub, after: "exec[backup-key]"}
  ssh:authorized_key:
  - name: backup
    hosts: [h1]
    user: vault
    content: "restrict {{ outputs.public }}"
    hidden: true
    export: true
collect:
- kind: ssh:authorized_key
  where: {host: h1}
  allow: [power]
  within: /home/vault/
