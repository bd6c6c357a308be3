language: 3
graph: hello-broken
groups:
  front: [h1]
  web: [h2, h3]
vars:
  greeting: Goodbye
  root: /tmp/hello-{{ me.host }}
resources:
  # Nodes that are plain processes share your machine, so each has a loopback address of its own.
  output:
  - name: ip
    shell: /bin/sh
    cmd: echo "${NODE_ADDRESS:-{{ me.facts.ip }}}"
  file:
  - name: "{{ root }}/"
    state: exists
  - name: greeting
    hosts: {groups: web}
    path: "{{ root }}/index.html"
    content: "{{ greeting }} from {{ me.host }}\n"
  exec:
  - name: server
    shell: /bin/sh
    cmd: |
      busybox httpd -f -p {{ outputs.ip }}:8080 -h {{ root }} >/dev/null 2>&1 &
      echo $! >{{ root }}/pid
    nifcmd: busybox nc {{ outputs.ip }} 8080
    after: file[{{ root }}/]
  probe:
  - name: health
    hosts: {groups: web}
    url: http://{{ outputs.ip }}:8080/
    contains: Hello
    every: 1s
    timeout: 10s
    after: ["file[greeting]", "exec[server]"]
  value:
  - name: address
    hosts: {groups: web}
    any: "{{ outputs.ip }}:8080"
    after: probe[health]
    export: {while: "probe[health]", lifetime: 2s}
collect:
- rule: servers
  hosts: {groups: front}
  kind: value
  where: {name: address}
  gather:
    kind: file
    name: page
    path: "{{ root }}/index.html"
    content: |
      <!doctype html>
      <meta http-equiv="refresh" content="1">
      <meta name="color-scheme" content="light dark">
      <title>Web servers</title>
      <body style="font: 1.2rem system-ui; margin: 2rem">
      <h1>Healthy web servers</h1>
      {% for server in exports %}
      <p>{{ server.host }} at {{ server.fields.any }}</p>
      {% endfor %}
