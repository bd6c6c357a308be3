---
app_dir: /etc/app
app_log: "{{ app_dir }}/app.log"
app_workers: 1
app_debug: no
app_limits:
  timeout: 2.5
  uploads: [png, jpg]
