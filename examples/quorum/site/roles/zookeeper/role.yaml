resources:
  pkg: [{name: zookeeper, state: "{{ version }}", notify: "svc[zookeeper]"}]
  file:
  - name: /etc/zookeeper/conf/myid
    content: "{{ ids[me.host] }}\n"
    after: pkg[zookeeper]
    notify: svc[zookeeper]
  - name: /etc/systemd/system/zookeeper.service
    content: |
      [Service]
      User=zookeeper
      ExecStart=/usr/bin/java -Xmx{{ heap }} -XX:+UseSerialGC -XX:TieredStopAtLevel=1 \
        -cp /etc/zookeeper/conf:/usr/share/java/zookeeper.jar \
        org.apache.zookeeper.server.quorum.QuorumPeerMain /etc/zookeeper/conf/zoo.cfg
      SuccessExitStatus=143
      [Install]
      WantedBy=multi-user.target
  svc: [{name: zookeeper, state: running, startup: enabled, min_up: 2}]
  probe:
  - name: in-quorum
    shell: /bin/bash
    cmd: exec 3<>/dev/tcp/127.0.0.1/2181 && echo srvr >&3 && grep -E '^Mode. (leader|follower)' <&3
    every: 2s
    after: svc[zookeeper]
  value:
  - name: peer
    any: "server.{{ ids[me.host] }}={{ me.facts.ip }}:2888:3888"
    after: pkg[zookeeper]
    export: {lifetime: permanent}
collect:
- rule: peers
  kind: value
  where: {name: peer}
  expect: {min: 3, block: true}
  after: pkg[zookeeper]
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
      admin.enableServer=false
      {% for e in exports %}
      {{ e.fields.any }}
      {% endfor %}
