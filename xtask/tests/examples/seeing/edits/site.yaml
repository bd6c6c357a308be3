# yaml-language-server: $schema=quorate.json
graph: shop
resources:
  file:
  - name: /tmp/shop/
    state: exists
  - name: price
    path: /tmp/shop/price
    content: "12\n"
  - name: notice
    path: /tmp/missing/notice
    content: "open\n"
  exec:
  - name: reload
    cmd: touch /tmp/shop/reloaded
    refreshonly: true
  print:
  - name: last
    msg: the shop is set up
edges:
- from: {kind: file, name: price}
  to: {kind: exec, name: reload}
  notify: true
- from: {kind: exec, name: reload}
  to: {kind: print, name: last}
