language: 3
graph: all
resources:
  file:
  - {name: /tmp/all/, state: exists}
  - {name: banner, path: /tmp/all/banner, content: "a local banner\n"}
collect:
- rule: all
  kind: file
  as: {name: "{{ host }}-{{ name }}"}
  set: {path: "/tmp/all/{{ host }}-{{ name }}"}
