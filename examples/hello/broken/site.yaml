language: 3
graph: hello-broken
vars:
  notice: open all day
overrides:
- hosts: [h2]
  set: {notice: ""}
resources:
  file:
  - name: "/tmp/hello-{{ me.host }}/"
    state: exists
  - name: notice
    path: /tmp/hello-{{ me.host }}/notice
    content: "{{ notice }}"
    notify: exec[health]
  - name: hello-{{ me.host }}
    path: /tmp/hello-{{ me.host }}/{{ me.host }}
    content: "hello from {{ me.host }}\n"
    export: true
  exec:
  - name: health
    shell: /bin/sh
    cmd: test -s /tmp/hello-{{ me.host }}/notice || { echo the notice is empty; exit 1; }
collect:
- rule: greetings
  kind: file
  where: {name: "hello-*"}
  set:
    path: /tmp/hello-{{ me.host }}/{{ host }}
