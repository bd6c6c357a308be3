resources:
  gzip:
  - {name: /var/backups/nginx.tar.gz, input: /var/backups/nginx.tar}
