# yaml-language-server: $schema=../../schema/role.json
# The configuration of a web server. A real role would also have a `pkg` and a `svc`.
resources:
  file:
  - name: "{{ root }}/server.conf"
    template: server.conf         # a file in the directory of this role

  # One file for each entry of the map. For a list, `item` is the entry itself.
  - name: "{{ root }}/{{ item.key }}.conf"
    for_each: ports
    content: |
      listen {{ item.value }}
    before: "file[{{ root }}/server.conf]"

  # A health check: `quorate status` reports it when it fails. For a real server, replace `path`
  # with `url: http://127.0.0.1:8001/`, and put the probe after the `svc`.
  probe:
  - name: health
    path: "{{ root }}/server.conf"
    every: 10s
    after: "file[{{ root }}/server.conf]"
