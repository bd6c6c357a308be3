resources:
  repository:
  - name: postgresql
    url: https://apt.postgresql.org/pub/repos/apt
    suites: "{{ me.facts.os_codename }}-pgdg"
    components: main
    key_url: https://www.postgresql.org/media/keys/ACCC4CF8.asc
    fingerprint: B97B0AFCAA1A47F044F244A07FCC7D46ACCC4CF8
