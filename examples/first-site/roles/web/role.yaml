resources:
  pkg: [{name: nginx}]
  file: [{name: /var/www/html/index.html, template: index.html, after: "pkg[nginx]"}]
  svc: [{name: nginx, state: running, startup: enabled}]
  probe: [{name: health, url: "http://127.0.0.1/", every: 2s, after: "svc[nginx]"}]
  value:
  - name: backend
    any: "{{ me.facts.ip }}:80"
    export: {while: "probe[health]"}
    after: probe[health]
