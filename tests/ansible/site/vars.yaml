word: Shop
prose: "A sentence that is long enough for a writer of YAML to fold it: it has more than eighty characters, and some spaces."
count: 5
ratio: 1.5
enabled: yes
disabled: False
nothing: null
names: [web2, Web1, db]
mixed: [1, a, ~, Off, 2.0, "no"]
ports: {https: 443, http: 80, Z: 1}
nested: {b: [1, x], a: {b: [db], empty: }}
servers:
- {name: b, port: 80, a: true}
- {name: A, port: 8080}
- {name: c, port: 80}
days: [2024-01-31, "2024-01-31"]
keyed: {10: ten, 9: nine, "8": eight}
computed:
- "{{ count }}"
- "{% if count > 9 %}True{% else %}False{% endif %}"
- "[{% for n in names %}'{{ n }}', {% endfor %}-1]"
- "{{ ports | to_json }}"
- "{{ names }}\n"
- '{{ word | regex_replace("(S)", "\1\1") }}'
- "[{{ word }}]"
