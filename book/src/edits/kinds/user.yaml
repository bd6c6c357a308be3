resources:
  user:
  - {name: ann, shell: /bin/bash, groups: [sudo]}
  - {name: shop, system: true, shell: /usr/sbin/nologin}
  - {name: bob, state: absent}
