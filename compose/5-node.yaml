# Written by `cargo xtask cluster compose`, spec 299b48c4e1d6. Do not edit.
# Needs the image: cargo xtask image build. Then, in this folder:
# docker compose -f 5-node.yaml up -d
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
    command: ['/usr/bin/quorate', 'run', '--hostname', 'h1', '--ideal-cluster-size', '3', '--prefix', '/var/lib/quorate', '--client-urls', 'http://10.91.251.11:2379', '--server-urls', 'http://10.91.251.11:2380', '--log-format', 'text', '--insecure-network', 'yaml', '/etc/quorate/site.yaml']
    ports: ['127.0.0.1:23733:2379']
    networks:
      cluster:
        ipv4_address: '10.91.251.11'
  h2:
    <<: *node
    hostname: 'h2'
    command: ['/usr/bin/quorate', 'run', '--hostname', 'h2', '--ideal-cluster-size', '3', '--prefix', '/var/lib/quorate', '--client-urls', 'http://10.91.251.12:2379', '--server-urls', 'http://10.91.251.12:2380', '--seeds', 'http://10.91.251.11:2379', '--log-format', 'text', '--insecure-network', 'yaml', '/etc/quorate/site.yaml']
    ports: ['127.0.0.1:23734:2379']
    networks:
      cluster:
        ipv4_address: '10.91.251.12'
  h3:
    <<: *node
    hostname: 'h3'
    command: ['/usr/bin/quorate', 'run', '--hostname', 'h3', '--ideal-cluster-size', '3', '--prefix', '/var/lib/quorate', '--client-urls', 'http://10.91.251.13:2379', '--server-urls', 'http://10.91.251.13:2380', '--seeds', 'http://10.91.251.11:2379', '--log-format', 'text', '--insecure-network', 'yaml', '/etc/quorate/site.yaml']
    ports: ['127.0.0.1:23735:2379']
    networks:
      cluster:
        ipv4_address: '10.91.251.13'
  h4:
    <<: *node
    hostname: 'h4'
    command: ['/usr/bin/quorate', 'run', '--hostname', 'h4', '--ideal-cluster-size', '3', '--prefix', '/var/lib/quorate', '--client-urls', 'http://10.91.251.14:2379', '--server-urls', 'http://10.91.251.14:2380', '--seeds', 'http://10.91.251.11:2379', '--log-format', 'text', '--insecure-network', 'yaml', '/etc/quorate/site.yaml']
    ports: ['127.0.0.1:23736:2379']
    networks:
      cluster:
        ipv4_address: '10.91.251.14'
  h5:
    <<: *node
    hostname: 'h5'
    command: ['/usr/bin/quorate', 'run', '--hostname', 'h5', '--ideal-cluster-size', '3', '--prefix', '/var/lib/quorate', '--client-urls', 'http://10.91.251.15:2379', '--server-urls', 'http://10.91.251.15:2380', '--seeds', 'http://10.91.251.11:2379', '--log-format', 'text', '--insecure-network', 'yaml', '/etc/quorate/site.yaml']
    ports: ['127.0.0.1:23737:2379']
    networks:
      cluster:
        ipv4_address: '10.91.251.15'

networks:
  cluster:
    driver: 'bridge'
    ipam:
      config:
      - subnet: '10.91.251.0/24'
