params:
  port:
resources:
  pkg: [{name: nginx}]
  user: [{name: deploy, groups: [www-data]}]
  file: [{name: /etc/nginx/conf.d/site.conf, template: site.conf, validate: nginx -t}]
  svc: [{name: nginx, state: running, startup: enabled, notify: "exec[health]"}]
  exec:
  - name: health
    cmd: curl -fsS --retry 3 --retry-connrefused 127.0.0.1:{{ port }}
    after: pkg[curl]
  value:
  - name: backend
    any: "{{ me.facts.ip }}:{{ port }}"
    export: true
    after: exec[health]
