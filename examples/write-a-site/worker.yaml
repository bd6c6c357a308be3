params:
  threads: 2
resources:
  file:
  - name: "{{ root }}/worker-{{ params.name }}.conf"
    content: |
      bind {{ me.facts.ip }}
      threads {{ threads }}
    notify: exec[restart-{{ params.name }}]
  exec:
  - name: restart-{{ params.name }}
    cmd: touch {{ root }}/{{ params.name }}.restarted
    refreshonly: true
