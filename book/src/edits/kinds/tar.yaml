resources:
  tar:
  - {name: /var/backups/nginx.tar, inputs: [/etc/nginx/]}
