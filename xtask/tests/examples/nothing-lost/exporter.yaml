graph: exporter
resources:
  file:
  - name: app
    path: /etc/app.conf
    content: "listen 80\n"
    hidden: true
    export: true
  - name: page
    path: /etc/page.html
    content: "it works\n"
    hidden: true
    export: true
