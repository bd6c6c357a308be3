groups:
- name: quorate
  rules:
  - alert: AgentDown
    expr: up{job="quorate"} == 0
    for: 10s
  - alert: HostHasProblem
    expr: quorate_well == 0
    for: 10s
  - alert: VoterDown
    expr: max(quorate_cluster_members{role="voter",up="false"}) > 0
    for: 10s
