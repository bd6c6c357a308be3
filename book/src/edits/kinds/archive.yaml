resources:
  archive:
  - name: /opt/wiki/
    url: https://example.org/wiki-2.1.tar.gz
    sha256: 5f0c7d3be1a94c6e82b7d04a19f3c85e6d2a7b90c4e1f8365a0d9b2c7e4f1a68
    strip_components: 1
    owner: www-data
    once: [data, conf/*.php]
