//! Counts the requests that the example `health` loses while its backends restart. Its haproxy has
//! no checks and no retries, and its application needs three seconds to start.

use super::support::Nodes;

/// Asks the load balancer until `/root/stop` exists, and records each answer.
const CLIENT: &str = "while [ ! -e /root/stop ]; do
    timeout 60 wget -qO- 127.0.0.1 || echo LOST
    sleep 0.02
done >/root/answers 2>&1
";

const BACKENDS: [&str; 2] = ["h2", "h3"];

/// The lost requests of a deploy, of its rollback, and of a reboot of all backends.
fn losses(farm: &Nodes) -> [usize; 3] {
    farm.write("/root/client", CLIENT);
    farm.sh("quorate deploy --wait 200 /root/site");
    await_release(farm, 1);

    let deploy = lost_during(farm, 2, || {
        farm.sh("sed -i 's/release: 1/release: 2/' /root/site/site.yaml");
        farm.sh("quorate deploy --wait 200 /root/site");
    });
    let rollback = lost_during(farm, 1, || {
        farm.sh("quorate deploy rollback --wait 200");
    });
    [deploy, rollback, lost_during(farm, 1, || reboot(farm))]
}

fn await_release(farm: &Nodes, release: u32) {
    let answers = "for n in 1 2 3 4 5 6; do wget -qO- 127.0.0.1; done | sort -u";
    farm.until(&format!("[ $({answers} | grep -c 'release {release}') = 2 ]"));
    farm.until("quorate deploy status --check");
}

/// Sends requests from before the change until both backends answer with `release`.
fn lost_during(farm: &Nodes, release: u32, change: impl FnOnce()) -> usize {
    farm.sh("rm -f /root/stop /root/answers
        systemd-run --unit client -E PATH -p RuntimeMaxSec=600 sh /root/client");
    farm.until("grep -q release /root/answers");
    change();
    await_release(farm, release);
    farm.sh("systemctl is-active client; touch /root/stop");
    farm.until("! systemctl is-active client");

    eprintln!("{}\n", farm.sh("sort /root/answers | uniq -c"));
    farm.sh("grep -c LOST /root/answers || true").parse().unwrap()
}

/// Asks both backends to reboot at once. A container stops instead, so this starts it again.
fn reboot(farm: &Nodes) {
    farm.sh("getent hosts h2 h3 >/root/addresses
        reboot='quorate host reboot --on h2,h3 --serial all --pause 0 --allow-gap'
        systemd-run sh -c \"$reboot >/root/reboot 2>&1; echo exit \\$? >>/root/reboot\"");
    let mut waiting = BACKENDS.to_vec();
    while !waiting.is_empty() {
        let down = farm.until(&format!(
            "for host in {}; do
                address=$(grep $host /root/addresses | cut -d ' ' -f 1)
                ping -c 1 -W 3 $address >/dev/null || {{ echo $host; exit; }}
            done
            cat /root/reboot; false",
            waiting.join(" ")
        ));
        farm.cluster(&["restart", &down]);
        waiting.retain(|host| *host != down);
    }
    let log = farm.until("awk '{ print } /^exit/ { done = 1 } END { exit !done }' /root/reboot");
    assert!(log.ends_with("exit 0"), "{log}");
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_deploy_rollback_and_reboot_lose_no_request() {
    assert_eq!(losses(&Nodes::up(&["--example", "health"])), [0; 3]);
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_restarts_lose_requests_without_while_and_lock() {
    let farm = Nodes::up(&["--example", "health"]);
    let edit = "/every:/d; /while:/d; s/export:/export: true/";
    farm.sh(&format!("sed -i '{edit}' /root/site/roles/shop/role.yaml"));
    let losses = losses(&farm);
    assert!(!losses.contains(&0), "{losses:?}");
}
