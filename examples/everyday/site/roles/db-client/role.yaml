resources:
  file:
  - name: /etc/app.pgpass
    mode: "0600"
    content: "db.{{ vars.domain }}:5432:app:app:{{ vars.db_password | trim }}\n"
