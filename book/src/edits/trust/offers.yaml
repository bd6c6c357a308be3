language: 3
graph: offers
resources:
  file:
  - {name: "@@good", path: /srv/good, content: "harmless\n"}
  - {name: "@@outside", path: /srv/../etc/motd, content: "hello\n"}
  - {name: "@@shadow", path: /srv/shadow, source: /etc/shadow}
  - {name: "@@suid", path: /srv/suid, content: "#!/bin/sh\n", mode: "4755"}
  - {name: "@@wipe", path: /srv/wipe, state: absent}
