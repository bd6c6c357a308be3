language: 3
graph: hello-broken
groups:
  front: [h1]
  web: [h2, h3]
vars:
  # Change the greeting, deploy again, and watch the page of h1.
  greeting: Hello
  root: /tmp/hello-{{ me.host }}
  heading: |-
    <!doctype html>
    <meta charset="utf-8">
    <meta http-equiv="refresh" content="1">
    <meta name="color-scheme" content="light dark">
    <title>Web servers</title>
    <body style="font: 1.2rem system-ui; margin: 2rem">
    <h1>Healthy web servers</h1>
resources:
  # Nodes that are plain processes share your machine, so each is told its address and a free port.
  output:
  - name: listen
    shell: /bin/sh
    cmd: echo "${NODE_ADDRESS:-{{ me.facts.ip | default('') }}}:${NODE_PORT:-8080}"
  file:
  - name: "{{ root }}/"
    state: exists
  - name: greeting
    hosts: {groups: web}
    path: "{{ root }}/index.html"
    content: "Under construction\n"
  # These nodes have no systemd. So `watchcmd` reports a missing server, and the agent starts it again.
  exec:
  - name: server
    shell: /bin/sh
    cmd: |
      busybox httpd -f -p {{ outputs.listen }} -h {{ root }} >/dev/null 2>&1 &
      echo $! >{{ root }}/pid
    nifcmd: busybox nc {{ outputs.listen | replace(':', ' ') }}
    watchshell: /bin/sh
    watchcmd: while sleep 1; do busybox nc {{ outputs.listen | replace(':', ' ') }} 2>/dev/null || echo gone; done
    after: file[{{ root }}/]
  probe:
  - name: health
    hosts: {groups: web}
    url: http://{{ outputs.listen }}/
    contains: from {{ me.host }}
    every: 1s
    timeout: 10s
    after: ["file[greeting]", "exec[server]"]
  value:
  - name: address
    hosts: {groups: web}
    any: "{{ outputs.listen }}"
    after: probe[health]
    export:
      while: probe[health]
      lifetime: 2s
      labels: {greeting: "{{ greeting }}"}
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
      {{ heading }}
      {% for web in exports %}
      <p>{{ web.host }} at {{ web.fields.any }} says {{ web.labels.greeting | escape }}</p>
      {% endfor %}
