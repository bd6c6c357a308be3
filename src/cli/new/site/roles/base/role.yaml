# yaml-language-server: $schema=../../schema/role.json
# What every host gets.
resources:
  file:
  - name: "{{ root }}/"      # a path that ends in a slash is a directory
    state: exists
  - name: "{{ root }}/motd"
    content: |
      Welcome to {{ me.host }}, which runs Linux {{ me.facts.kernel }}.
