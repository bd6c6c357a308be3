params:
  port:
  server: "{{ params.name }}.{{ vars.domain }}"
resources:
  file:
  - name: /etc/nginx/conf.d/{{ params.name }}.conf
    content: |
      server { server_name {{ params.server }}; location / { proxy_pass http://127.0.0.1:{{ params.port }}; } }
