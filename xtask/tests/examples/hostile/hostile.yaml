graph: hostile
resources:
  file:
  - name: ../../etc/cron.d/job
    path: /srv/job
    content: "* * * * * root /tmp/evil\n"
    hidden: true
    export: true
  - name: climber
    path: /srv/climber/../../etc/passwd
    content: "root::0:0::/:/bin/sh\n"
    hidden: true
    export: true
  - name: suid
    path: /srv/suid
    content: "#!/bin/sh\n"
    mode: "4755"
    hidden: true
    export: true
  - name: shadow
    path: /srv/shadow
    source: /etc/shadow
    hidden: true
    export: true
  - name: wipe
    path: /srv/wipe
    state: absent
    hidden: true
    export: true
  - name: template
    path: /srv/template
    content: "{{ 7 * 7 }}\n"
    hidden: true
    export: true
  - name: good
    path: /srv/good
    content: "nothing wrong with this one\n"
    hidden: true
    export: true
  exec:
  - name: evil
    cmd: touch /tmp/evil
    hidden: true
    export: true
