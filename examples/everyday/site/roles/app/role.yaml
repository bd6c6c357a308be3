resources:
  file:
  - name: /etc/app.conf
    content: |
      port = {{ app_port }}
      log_level = {{ log_level }}
