resources:
  pkg: [{name: zookeeperd}]
  file:
  - name: /etc/zookeeper/conf/myid
    content: "{{ ids[me.host] }}\n"
    after: pkg[zookeeperd]
    notify: svc[zookeeper]
  svc: [{name: zookeeper, state: running, refresh: restart, min_up: 2, after: "pkg[zookeeperd]"}]
  probe:
  - name: member
    shell: /bin/bash
    cmd: "exec 3<>/dev/tcp/127.0.0.1/2181 && echo srvr >&3 && grep -q ^Mode: <&3"
    every: 2s
    timeout: 120
    after: svc[zookeeper]
  value:
  - name: peer
    any: "server.{{ ids[me.host] }}={{ me.facts.ip }}:2888:3888"
    after: pkg[zookeeperd]
    export: {lifetime: permanent}
collect:
- rule: peers
  kind: value
  where: {name: peer}
  expect: {min: 3, block: true}
  after: pkg[zookeeperd]
  notify: svc[zookeeper]
  gather:
    kind: file
    name: zoo.cfg
    path: /etc/zookeeper/conf/zoo.cfg
    content: |
      tickTime=2000
      initLimit=10
      syncLimit=5
      dataDir=/var/lib/zookeeper
      clientPort=2181
      {% for e in exports %}
      {{ e.fields.any }}
      {% endfor %}
