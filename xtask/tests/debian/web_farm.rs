//! Tests the example `web-farm` under a client that asks all the time.

use crate::debian::support::{Nodes, Output};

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
    sleep 0.02
done >/root/answers 2>&1
";

const TYPO: &str = "resources:
  file: [{name: /etc/nginx/conf.d/new.conf, content: 'server { lisen 81; }', validate: nginx -t}]
";

/// A role whose health check fails.
const SICK: &str = "resources:
  pkg: [{name: openssh-server, before: 'svc[ssh]'}]
  svc: [{name: ssh, state: running, startup: enabled, before: 'exec[sick]'}]
  file:
  - {name: /etc/nginx/conf.d/new.conf, content: 'server { listen 81; }', validate: nginx -t}
  - {name: /srv/sick/index.html, content: x, parents: true}
  exec: [{name: sick, cmd: curl -fsS 127.0.0.1:82}]
";

/// Prints what is left of both roles, and restarts nginx.
const LEFT: &str = "ls -d /etc/nginx/conf.d/new.conf /srv/sick /usr/sbin/sshd 2>/dev/null
pgrep sshd; curl -s 127.0.0.1:81; systemctl restart nginx";

const DEPLOY: &str = "quorate deploy --steps 1,2,all /root/site";

// tier: long, repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs a container engine"]
fn engine_steps_lose_no_request_and_stop_at_a_failure() {
    let farm = Nodes::up(&["--example", "web-farm"]);
    farm.sh(SET_UP);
    farm.until("[ $(for n in 1 2 3; do curl --silent h1; done | sort -u | grep -c release) = 3 ]");
    farm.until("quorate deploy status --check");
    farm.write("/root/client", CLIENT);
    farm.sh("systemd-run --unit client --nice 10 sh /root/client");

    let last = crate::scaled(3, 21);
    for release in 2..=last {
        let edit = format!("sed -i 's/release: [0-9]*/release: {release}/' /root/site/site.yaml");
        let log = farm.sh(&format!("{edit}; {DEPLOY}"));
        assert_eq!(steps(&log), ["1/3  h2", "2/3  h2, h3", "3/3  all hosts"], "{log}");
    }
    farm.write("/root/site/roles/typo/role.yaml", TYPO);
    farm.write("/root/site/roles/sick/role.yaml", SICK);
    let restored = format!("converged on deploy {last}");
    for (role, sign) in [("typo", "1 file put back"), ("sick", "pkg[openssh-server], svc[ssh]")] {
        farm.sh(&format!(
            "echo '- {{role: {role}, hosts: {{groups: web}}}}' >>/root/site/site.yaml"
        ));
        let Output { status, output } = farm.try_sh(&format!("{DEPLOY} --wait 200"));
        assert_eq!((status, steps(&output)), (6, vec!["1/3  h2"]), "{output}");
        assert!(output.contains(sign) && output.ends_with(&restored), "{output}");
        farm.sh("sed -i '$d' /root/site/site.yaml");
    }

    farm.until(&format!("[ $(tail -n 3 /root/answers | sort -u | grep -c 'release {last}') = 3 ]"));
    farm.until("touch /root/stop; ! systemctl is-active client");
    assert_eq!(farm.sh("grep -v '^h[234], release' /root/answers || true"), "");
    for host in ["h2", "h3", "h4"] {
        assert_eq!(farm.cluster(&["exec", host, "--", "sh", "-c", LEFT]), "", "{host}");
    }
    eprintln!("requests: {}", farm.sh("wc -l </root/answers"));
}

/// The steps that `quorate deploy` has begun, with their hosts.
fn steps(log: &str) -> Vec<&str> {
    log.lines().filter_map(|line| line.strip_prefix("step ")).collect()
}
