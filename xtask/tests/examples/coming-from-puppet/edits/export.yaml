graph: export
resources:
  file:
  - name: vhost
    path: /tmp/vhosts/vhost
    content: "a host\n"
    hidden: true
    export:
      as: "vhost-{{ me.host }}"
      labels: {tag: web}
      set:
        path: "/tmp/vhosts/{{ me.host }}"
        content: "Server {{ me.host }}\n"
