language: 3
graph: hello
vars:
  greeting: Hello   # change this, and deploy again
resources:
  file:
  - name: /tmp/hello-{{ me.host }}/
    state: exists
  # Each host exports a greeting to the store.
  value:
  - name: greeting
    any: "{{ greeting }} from {{ me.host }}"
    export: {lifetime: 10s}   # it expires if its host is silent for this long
# Each host collects the greetings of all hosts into its page.
collect:
- rule: greetings
  kind: value
  where: {name: greeting}
  gather:
    kind: file
    name: page
    path: /tmp/hello-{{ me.host }}/index.html
    content: |
      <!doctype html><meta charset="utf-8"><meta http-equiv="refresh" content="1">
      {% for export in exports %}
      <p>{{ export.fields.any | escape }}</p>
      {% endfor %}
