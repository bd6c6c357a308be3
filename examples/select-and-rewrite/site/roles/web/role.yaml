resources:
  file:
  - name: "backup-{{ me.host }}"
    path: "/etc/backup/{{ me.host }}.list"
    content: "{{ me.facts.ip }}:/var/www/\n"
    hidden: true
    export: true
  - name: check
    path: /etc/checks/http.conf
    content: "GET http://{{ me.facts.ip }}/\n"
    hidden: true
    export: {labels: {for: monitoring}}
