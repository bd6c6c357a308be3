language: 3
graph: rewrite
resources:
  file:
  - name: /tmp/web/
    state: exists
  - name: /tmp/rest/
    state: exists
collect:
- rule: web
  kind: file
  where: {labels: {of: db}}
  take: [content]
  as: {name: "{{ host }}-{{ name }}"}
  set:
    path: "/tmp/web/{{ host }}-{{ name }}"
    mode: "0640"
- rule: rest
  kind: file
  where: {if: "kind == 'file' and 'content' in fields"}
  into: /tmp/rest/
