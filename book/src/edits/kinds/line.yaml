resources:
  line:
  - {name: umask, file: /etc/login.defs, regexp: "^UMASK", content: UMASK 027}
  - {name: peers, file: /etc/hosts, marker: "# {mark} peers", content: "10.0.0.1 db\n10.0.0.2 web"}
