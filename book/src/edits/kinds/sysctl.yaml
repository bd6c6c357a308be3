resources:
  sysctl:
  - {name: vm.swappiness, value: 10}
