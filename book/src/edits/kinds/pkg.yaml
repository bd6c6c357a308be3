resources:
  pkg:
  - {name: "{{ item }}", for_each: [nginx, curl]}
  - {name: haproxy, state: "3.0.*", hold: true}
  - {name: telnet, state: uninstalled}
