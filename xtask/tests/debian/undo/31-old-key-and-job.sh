# shellcheck shell=sh
# A key and a job go although they were there, and a copy stays.
rm -r state/copies
job='name: job, cmd: /bin/true 77, time: daily'
apply "cron: [{$job, gone: forget}]"
apply "$(key k ann)" "cron: [{$job}]"
apply
not login k ann
not systemctl is-active job.timer
not systemctl cat job
grep -rFf k.pub state/copies
grep -r 'true 77' state/copies
