resources:
  msg:
  - {name: retiring, body: This host retires in May, priority: Warning, syslog: true}
