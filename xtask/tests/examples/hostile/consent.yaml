graph: consent
collect:
- rule: jobs
  kind: exec
  where: {host: h2}
  allow: [power]
- rule: files
  kind: file
  within: /srv/
  allow: [setid]
