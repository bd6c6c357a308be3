resources:
  file:
  - name: /etc/app.pgpass
    mode: "0600"
    content: "db.{{ domain }}:5432:app:app:{{ db_password | trim }}\n"
