resources:
  file:
  # Join the files of a directory, and run a command after each change.
  - {name: /etc/joined.conf, fragments: [parts/], notify: "exec[reload]"}
  # Write a password that this host has generated. A `timer` that notifies it would renew it.
  - name: /etc/local-password
    mode: "0600"
    recv: {content: {kind: password, name: local, key: password}}
  # Remove a directory, also if it comes back.
  - {name: /srv/old/, state: absent, recurse: true}
  - {name: /srv/inbox/, state: exists, before: "exec[list]"}
  password:
  - {name: local, length: 20}
  exec:
  - {name: reload, cmd: touch /run/reloaded, refreshonly: true}
  # Run a command when other programs change files.
  - {name: list, cmd: ls /srv/inbox >/srv/inbox.list, shell: /bin/sh, watchfiles: [/srv/inbox/]}
