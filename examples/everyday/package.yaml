graph: package
resources:
  pkg:
  - name: nginx
  svc:
  - {name: nginx, state: running, startup: enabled}
