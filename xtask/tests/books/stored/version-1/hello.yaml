graph: hello
resources:
  file:
  - name: greeting
    path: /tmp/greeting
    content: "hello\n"
    state: exists
