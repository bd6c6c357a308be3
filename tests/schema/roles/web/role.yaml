refresh: svc[nginx]                     # receives `notify: role:web`
resources:
  pkg: [{name: nginx}]
  file:
  - name: /etc/nginx/nginx.conf
    template: nginx.conf                # worker_processes {{ vars.workers }}; …
    after: pkg[nginx]
    notify: svc[nginx]
  - {name: /etc/app.env, mode: "0600", content: "PASSWORD={{ vars.db_password | trim | quote }}\n"}
  svc: [{name: nginx, state: running}]
  value: [{name: backend, any: "{{ me.facts.ip }}:80", export: true, after: "svc[nginx]"}]
roles:
- role: vhost
  for_each: vars.sites
  name: "{{ item.key }}"
  params: {port: "{{ item.value }}"}
  after: pkg[nginx]
  notify: svc[nginx]
