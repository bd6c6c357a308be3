collect:
- kind: file
  where: {host: h1, name: /etc/nginx/site.pem}
  within: /etc/nginx/
  after: pkg[nginx]
  notify: svc[nginx]
