resources:
  file:
  - name: /etc/app.conf
    content: |
      port = {{ vars.app_port }}
      log_level = {{ vars.log_level }}
