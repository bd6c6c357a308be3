resources:
  pkg: [{name: redis-server}, {name: redis-sentinel}]
  file:
  - name: /etc/redis/server.managed
    content: |
      maxmemory {{ maxmemory }}
      dir /var/lib/redis
      appendonly yes
      aclfile /etc/redis/users.acl
      masterauth {{ vault.admin }}
    group: redis
    mode: "0640"
    notify: svc[redis-server]
  - name: /etc/redis/users.acl
    content: |
      user default on >{{ vault.admin }} ~* &* +@all
      user shop on ~* +@all -@admin{% for name in accepted_passwords %} >{{ vault[name] }}{% endfor +%}
    group: redis
    mode: "0640"
    notify: svc[redis-server]
  - name: /etc/redis/sentinel.managed
    content: |
      requirepass {{ vault.admin }}
      sentinel auth-pass main {{ vault.admin }}
      sentinel down-after-milliseconds main 5000
      sentinel resolve-hostnames yes
    group: redis
    mode: "0640"
    notify: svc[redis-sentinel]
  - name: /etc/systemd/system/redis-{{ item }}.service
    for_each: [server, sentinel]
    content: |
      [Service]
      User=redis
      ExecStart=/usr/bin/redis-{{ item }} /var/lib/redis/{{ item }}.state --include /etc/redis/{{ item }}.managed
      [Install]
      WantedBy=multi-user.target
  - name: /usr/local/sbin/redis-admin
    content: |
      #!/bin/sh
      REDISCLI_AUTH={{ vault.admin | quote }} exec redis-cli -e "$@"
    mode: "0700"
  - {name: /usr/local/sbin/redis-switchover, template: switchover.sh, mode: "0755"}
  exec:
  - name: first-state
    cmd: |
      echo '{{ "" if me.host == first_primary else "replicaof " ~ first_primary ~ " 6379" }}' >server.state
      echo 'sentinel monitor main {{ first_primary }} 6379 2' >sentinel.state
    shell: /bin/sh
    user: redis
    cwd: /var/lib/redis
    creates: /var/lib/redis/sentinel.state
    after: ["pkg[redis-server]", "pkg[redis-sentinel]"]
    before: ["svc[redis-server]", "svc[redis-sentinel]"]
  svc:
  - name: redis-server
    state: running
    startup: enabled
    primary: probe[is-primary]
    switchover: redis-switchover
  - {name: redis-sentinel, state: running, startup: enabled}
  probe:
  - name: is-primary
    shell: /bin/sh
    cmd: redis-admin role | grep -x master
    every: 250ms
    fall: 1
  - name: in-sync
    shell: /bin/sh
    cmd: redis-admin info replication | grep -E 'role:master|master_link_status:up'
    every: 2s
    after: svc[redis-server]
  - {name: sentinel, port: 26379, every: 2s, after: "svc[redis-sentinel]"}
  value:
  - {name: redis, any: "{{ me.facts.ip }}:6379", export: {while: "probe[in-sync]"}}
  - {name: redis-primary, any: "{{ me.facts.ip }}:6379", export: {while: "probe[is-primary]"}}
  cron:
  - name: backup
    time: "02:30 UTC"
    lock: redis-backup
    cmd: umask 077; /usr/local/sbin/redis-admin --rdb /var/backups/redis.rdb
