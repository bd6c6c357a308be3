resources:
  pkg: [{name: openssl, before: "exec[first]"}]
  cron:
  - name: renew
    time: monthly
    cmd: cd /etc/ssl/private && openssl req -x509 -noenc -days 90 -subj /CN=example.org
      -keyout new.pem -out new.pem && mv new.pem site.pem
  exec:
  - {name: first, cmd: systemctl start renew, creates: /etc/ssl/private/site.pem, after: "cron[renew]"}
  output:
  - {name: pem, file: /etc/ssl/private/site.pem, after: "exec[first]"}
  file:
  - name: /etc/nginx/site.pem
    mode: "0600"
    content: "{{ outputs.pem }}\n"
    hidden: true
    export: {to: {groups: web}, seal: [content], lifetime: permanent}
