resources:
  cron:
  - {name: dump, time: "02:30", user: postgres, cmd: "umask 077; pg_dumpall >dump.sql"}
