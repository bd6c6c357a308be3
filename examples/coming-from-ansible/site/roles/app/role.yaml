params:
  dir: /etc/app
resources:
  file:
  - name: "{{ params.dir }}/"
    state: exists
  - name: "{{ params.dir }}/app.conf"
    template: app.conf
    mode: "0640"
    notify: exec[reload]
  - name: "{{ params.dir }}/{{ item.key }}.conf"
    for_each: vars.shops
    content: "listen {{ item.value }}\n"
    notify: exec[reload]
  exec:
  - name: reload
    cmd: touch {{ params.dir }}/reloaded
    refreshonly: true
