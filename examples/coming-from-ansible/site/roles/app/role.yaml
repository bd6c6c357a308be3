params: defaults/main.yml
resources:
  file:
  - name: "{{ app_dir }}/"
    state: exists
  - name: "{{ app_dir }}/app.conf"
    template: templates/app.conf.j2
    mode: "0640"
    notify: exec[reload]
  - name: "{{ app_dir }}/{{ item.key }}.conf"
    for_each: shops
    content: "listen {{ item.value }}\n"
    notify: exec[reload]
  exec:
  - name: reload
    cmd: touch {{ app_dir }}/reloaded
    refreshonly: true
