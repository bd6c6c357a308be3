# shellcheck shell=sh
# A job has a home, and its background work ends.
cmd="(sleep 0.3; echo \$HOME \$LOGNAME >>/run/job) &"
apply "cron: [{name: job, time: '2099-01-01', cmd: '$cmd'}]"
systemctl start job
soon grep -x '/root root' /run/job
