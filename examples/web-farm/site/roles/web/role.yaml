params:
  port:
resources:
  pkg: [{name: nginx}]
  user: [{name: deploy, groups: [www-data]}]
  file: [{name: /etc/nginx/conf.d/site.conf, template: site.conf, validate: nginx -t}]
  svc: [{name: nginx, state: running, startup: enabled}]
  probe: [{name: health, url: "http://127.0.0.1:{{ port }}", every: 2s, after: "svc[nginx]"}]
  value:
  - name: backend
    any: "{{ me.facts.ip }}:{{ port }}"
    export: {while: "probe[health]"}
    after: probe[health]
