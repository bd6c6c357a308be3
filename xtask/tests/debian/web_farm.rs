//! Tests the example `web-farm` under a client that asks all the time.

use crate::support::Nodes;

/// Creates the secret, and deploys the site for the first time.
const SET_UP: &str = "cd /root
apt-get install -y age
age-keygen -o key.txt
mkdir site/secrets
echo open-sesame | age -e -i key.txt -o site/secrets/stats.age
quorate deploy --wait 200 --age-identity key.txt site
";

/// Asks the load balancer until `/root/stop` exists, and records each answer.
const CLIENT: &str = "while [ ! -e /root/stop ]; do
    curl --fail --silent --show-error --max-time 60 h1 || echo FAILED
done >/root/answers 2>&1
";

const DEPLOY: &str = "quorate deploy --steps 1,2,all /root/site";

#[test]
fn engine_steps_lose_no_request_and_stop_at_a_failure() {
    let farm = Nodes::up(&["--example", "web-farm"]);
    farm.sh(SET_UP);
    farm.until("[ $(for n in 1 2 3; do curl --silent h1; done | sort -u | grep -c release) = 3 ]");
    farm.until("quorate deploy status --check");
    farm.write("/root/client", CLIENT);
    farm.sh("systemd-run --unit client --nice 10 sh /root/client");

    for release in 2..=21 {
        let edit = format!("sed -i 's/release: [0-9]*/release: {release}/' /root/site/site.yaml");
        let log = farm.sh(&format!("{edit}; {DEPLOY}"));
        assert_eq!(steps(&log), ["1/3  h2", "2/3  h2, h3", "3/3  all hosts"], "{log}");
    }
    let mistake = "sed -i s/listen/lisen/ /root/site/roles/web/site.conf";
    let broken = farm.try_sh(&format!("{mistake}; {DEPLOY}"));
    assert_eq!((broken.status, steps(&broken.output)), (6, vec!["1/3  h2"]), "{}", broken.output);
    for (host, failures) in [("h2", "1"), ("h3", "0"), ("h4", "0")] {
        let count = "journalctl --sync; journalctl -u nginx | grep -c 'Reload failed' || true";
        assert_eq!(farm.cluster(&["exec", host, "--", count]), failures, "{host}");
    }

    farm.until("[ $(tail -n 3 /root/answers | sort -u | grep -c 'release 21') = 3 ]");
    farm.until("touch /root/stop; ! systemctl is-active client");
    assert_eq!(farm.sh("grep -v '^h[234], release' /root/answers || true"), "");
    eprintln!("requests: {}", farm.sh("wc -l </root/answers"));
}

/// The steps that `quorate deploy` has begun, with their hosts.
fn steps(log: &str) -> Vec<&str> {
    log.lines().filter_map(|line| line.strip_prefix("step ")).collect()
}
