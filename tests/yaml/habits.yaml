graph: habits of other tools
resources:
  exec:
  - {name: python, cmd: touch /tmp/a, shell: true}
  - {name: option, cmd: touch /tmp/a, shell: /bin/sh -c}
  - {name: guard, cmd: touch /tmp/a, ifcmd: test -e /tmp/b, ifshell: yes}
  - {name: words, cmd: ls -l, args: [/tmp]}
  - {name: builtin, cmd: cd /tmp}
  - {name: variable, cmd: LANG=C ls}
  - {name: fine, cmd: /opt/my tools/a=b, args: [x]}
  - {name: also fine, cmd: cd /tmp && LANG=C ls, shell: /bin/sh}
