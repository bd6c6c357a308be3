graph: power
collect:
- rule: jobs
  kind: exec
