language: 3
graph: two-ways
collect:
- rule: directories
  kind: file
  where: {name: "dir_*"}
  within: /tmp/
- rule: files
  kind: file
  where: {name: "file*"}
  into: /tmp/mgmtA/
