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
