graph: collector
resources:
  file:
  - name: /tmp/all/
    state: exists
  - name: banner
    path: /tmp/all/banner
    content: "a banner of h1\n"
collect:
- rule: all
  kind: file
  within: /tmp/all/
  as: {name: "{{ host }}-{{ name }}"}
  set: {path: "/tmp/all/{{ host }}-{{ name }}"}
