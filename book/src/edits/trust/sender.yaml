resources:
  file:
  - {name: good, path: /srv/good, content: "harmless\n", export: true, hidden: true}
  - {name: outside, path: /srv/../etc/motd, content: "hello\n", export: true, hidden: true}
  - {name: suid, path: /srv/suid, content: "#!/bin/sh\n", mode: "4755", export: true, hidden: true}
  - {name: wipe, path: /srv/wipe, state: absent, export: true, hidden: true}
