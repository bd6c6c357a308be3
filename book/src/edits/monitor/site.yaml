language: 3
graph: monitor
resources:
  setting:
  - {name: QUORATE_PROMETHEUS_LISTEN, file: /etc/default/quorate, value: "{{ me.facts.ip }}:9233"}
  - {name: QUORATE_PUBLIC_METRICS, file: /etc/default/quorate, value: "1"}
  value:
  - {name: metrics, any: "{{ me.facts.ip }}:9233", export: {lifetime: permanent}}
  pkg:
  - {name: prometheus, hosts: [h1]}
  file:
  - name: /etc/prometheus/alerts.yml
    hosts: [h1]
    source: alerts.yml
    after: pkg[prometheus]
    notify: svc[prometheus]
    validate: promtool check rules %s
  svc:
  - {name: quorate, state: running}
  - {name: prometheus, hosts: [h1], state: running, startup: enabled}
collect:
- hosts: [h1]
  kind: value
  where: {name: metrics}
  after: pkg[prometheus]
  notify: svc[prometheus]
  gather:
    kind: file
    name: prometheus
    path: /etc/prometheus/prometheus.yml
    content: |
      global: {scrape_interval: 5s, evaluation_interval: 5s}
      rule_files: [alerts.yml]
      scrape_configs:
      - job_name: quorate
        static_configs:
      {% for e in exports %}
        - {targets: ["{{ e.fields.any }}"], labels: {instance: "{{ e.host }}"}}
      {% endfor %}
