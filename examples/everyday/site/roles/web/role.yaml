resources:
  pkg: [{name: nginx}]
  svc: [{name: nginx, state: running}]
  file:
  - {name: /etc/nginx/conf.d/, state: exists, recurse: true, purge: true}
  - name: /etc/nginx/conf.d/{{ item }}.conf
    for_each: sites
    content: |
      server {
          listen 80;
          server_name {{ item }}.{{ domain }};
      }
