graph: self-healing
resources:
  file:
  - name: folder
    path: /tmp/shop/
    state: exists
    mode: "0755"
  - name: notice
    path: /tmp/shop/notice
    state: exists
    mode: "0644"
    content: |
      open from 9 to 17
