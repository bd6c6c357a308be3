# `site.rs` replaces the words in capitals. The commands take a while, so that changes can overtake them.
language: 3
graph: edits
groups:
  web: [$MEMBERS]
vars:
  folder: $FOLDER
  home: "{{ folder }}/{{ me.host }}"
  entry: "{{ me.host }}:$RELEASE"
resources:
  file:
  - {name: "{{ home }}/{{ item }}/", for_each: [balancer, monitor, firewall], state: exists}
  - {name: "{{ home }}/keys/", state: exists, recurse: true, purge: true}
  - {name: "{{ home }}/release", content: "{{ entry }}", notify: "exec[restart]"}
  - name: "{{ item }}-{{ me.host }}"
    for_each: [firewall, keys]
    path: "{{ home }}/{{ item }}-{{ me.host }}"
    content: "{{ entry }} "
    hidden: true
    export: {lifetime: 1h}
  value:
  - {name: backend-$EXPORT, any: "{{ entry }}", after: "exec[restart]", export: {lifetime: 1h}}
  probe:
  - {name: up, path: "{{ home }}/release", every: 1s, after: "exec[restart]"}
  exec:
  - name: restart
    shell: /bin/sh
    cwd: "{{ home }}"
    cmd: entry=$(cat release); echo down $entry >>../journal; sleep 0.3; echo up $entry >>../journal
    refreshonly: true
    lock: app
  - name: health
    shell: /bin/sh
    cwd: "{{ home }}"
    cmd: test ! -e broken-$RELEASE
    after: "exec[restart]"
  - name: "{{ item }}"
    for_each: [balancer, monitor, firewall, keys]
    shell: /bin/sh
    cwd: "{{ home }}"
    cmd: list=$(cat {{ item }}/*); sleep 0.5; echo {{ item }} {{ me.host }} "$list" >>../journal
    refreshonly: true
collect:
- rule: balancer-$RULE
  kind: value
  where: {name: backend-$EXPORT, host_groups: web, host_labels: {pool: blue}}
  final: false
  expect: {min: $MIN}
  notify: "exec[balancer]"
  within: "{{ home }}/"
  gather:
    kind: file
    name: balancer
    path: "{{ home }}/balancer/list"
    content: "{% for e in exports %}{{ e.fields.any }} {% endfor %}"
- rule: monitor-$RULE
  kind: value
  where: {name: backend-$EXPORT, host_groups: web, host_labels: {pool: blue}}
  # One of four to seven hosts.
  expect: {max_drop: 25%}
  notify: "exec[monitor]"
  within: "{{ home }}/"
  gather:
    kind: file
    name: monitor
    path: "{{ home }}/monitor/list"
    content: "{% for e in exports %}{{ e.fields.any }} {% endfor %}"
- rule: firewall-$RULE
  kind: file
  where: {name: "firewall-*", host_groups: web, host_labels: {pool: blue}}
  into: "{{ home }}/firewall/"
  expect: {min: $MIN}
  gone: remove
  allow: [remove]
  notify: "exec[firewall]"
- rule: keys-$RULE
  kind: file
  where: {name: "keys-*", host_groups: web, host_labels: {pool: blue}}
  into: "{{ home }}/keys/"
  notify: "exec[keys]"
