resources:
  hostname:
  - name: "{{ me.host }}.example.org"
