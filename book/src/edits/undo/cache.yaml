resources:
  setting:
  - {name: workers, file: /tmp/app.ini, value: 8}
  file:
  - {name: /tmp/cache/, state: exists}
  - {name: /tmp/cache/clean.sh, content: "if then\n", validate: sh -n %s}
  exec:
  - {name: register, cmd: touch /tmp/registered, creates: /tmp/registered, undocmd: rm /tmp/registered}
