params: people.yaml
resources:
  user:
  - name: "{{ item.key }}"
    for_each: people | default({})
    shell: /bin/bash
  ssh:authorized_key:
  - name: "{{ item.key }}"
    for_each: people | default({})
    user: "{{ item.key }}"
    content: "{{ item.value }}"
