# Written by `cargo xtask cluster compose`, spec d2c846cd04bd. Do not edit.
# Needs the image: cargo xtask image build. Then, in this folder:
# docker compose -f 3-node.yaml up -d
x-node: &node
  image: '${QUORATE_IMAGE}'
  init: true
  cap_drop: ['ALL']
  logging:
    driver: 'json-file'
    options:
      max-file: '2'
      max-size: '5m'
  healthcheck:
    test: ['CMD', '/usr/bin/quorate', 'status', '--prefix', '/var/lib/quorate']
    interval: '5s'
    timeout: '5s'
    retries: 6

services:
  h1:
    <<: *node
    hostname: 'h1'
    command: ['/usr/bin/quorate', 'run', '--hostname', 'h1', '--ideal-cluster-size', '3', '--prefix', '/var/lib/quorate', '--client-urls', 'http://10.91.250.11:2379', '--server-urls', 'http://10.91.250.11:2380', '--log-format', 'text', '--insecure-network', 'yaml', '/etc/quorate/site.yaml']
    ports: ['127.0.0.1:23701:2379']
    networks:
      cluster:
        ipv4_address: '10.91.250.11'
  h2:
    <<: *node
    hostname: 'h2'
    command: ['/usr/bin/quorate', 'run', '--hostname', 'h2', '--ideal-cluster-size', '3', '--prefix', '/var/lib/quorate', '--client-urls', 'http://10.91.250.12:2379', '--server-urls', 'http://10.91.250.12:2380', '--seeds', 'http://10.91.250.11:2379', '--log-format', 'text', '--insecure-network', 'yaml', '/etc/quorate/site.yaml']
    ports: ['127.0.0.1:23702:2379']
    networks:
      cluster:
        ipv4_address: '10.91.250.12'
  h3:
    <<: *node
    hostname: 'h3'
    command: ['/usr/bin/quorate', 'run', '--hostname', 'h3', '--ideal-cluster-size', '3', '--prefix', '/var/lib/quorate', '--client-urls', 'http://10.91.250.13:2379', '--server-urls', 'http://10.91.250.13:2380', '--seeds', 'http://10.91.250.11:2379', '--log-format', 'text', '--insecure-network', 'yaml', '/etc/quorate/site.yaml']
    ports: ['127.0.0.1:23703:2379']
    networks:
      cluster:
        ipv4_address: '10.91.250.13'

networks:
  cluster:
    driver: 'bridge'
    ipam:
      config:
      - subnet: '10.91.250.0/24'
