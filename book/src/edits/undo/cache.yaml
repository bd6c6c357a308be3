resources:
  file:
  - {name: /tmp/cache/, state: exists}
  - {name: /tmp/cache/cache.conf, content: "size 64\n"}
  exec:
  - {name: register, cmd: touch /tmp/registered, creates: /tmp/registered, undocmd: rm /tmp/registered}
