resources:
  mount:
  - {name: /srv/cache, device: tmpfs, type: tmpfs, options: {size: 1G, nodev: true}}
