resources:
  noop:
  - {name: tools, after: ["pkg[git]", "pkg[make]"]}
  pkg:
  - name: git
  - name: make
