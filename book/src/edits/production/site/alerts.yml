groups:
- name: quorate
  rules:
  - alert: AgentDown
    expr: up{job="quorate"} == 0
    for: 10s
  - alert: ResourceFailed
    expr: quorate_resources{state="failed"} > 0
    for: 10s
  - alert: VoterDown
    expr: max(quorate_cluster_members{role="voter",up="false"}) > 0
    for: 10s
