params:
  threads: 2
resources:
  file:
  - name: "{{ vars.root }}/worker-{{ params.name }}.conf"
    content: |
      bind {{ me.facts.ip }}
      threads {{ params.threads }}
    notify: exec[restart-{{ params.name }}]
  exec:
  - name: restart-{{ params.name }}
    cmd: touch {{ vars.root }}/{{ params.name }}.restarted
    refreshonly: true
