graph: site
resources:
  file:
  - name: below a managed directory
    path: /tmp/auto/sub/deep/file
    content: x
  - name: /tmp/auto/sub/
    state: exists
  - name: /tmp/auto/
    state: exists
  - name: /tmp/auto/notified
    content: x
  - name: /tmp/auto/alone
    content: x
    meta: {autoedge: false}
  - name: /tmp/auto/first
    content: x
  - name: /tmp/autonomous
    content: not below it
edges:
- name: kept with its notify
  notify: true
  from: {kind: file, name: /tmp/auto/}
  to: {kind: file, name: /tmp/auto/notified}
# This edge overrides the automatic edge in the opposite direction.
- from: {kind: file, name: /tmp/auto/first}
  to: {kind: file, name: /tmp/auto/}
