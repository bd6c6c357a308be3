//! Tests that an agent with the kinds for servers sleeps while nothing happens.
//!
//! The graph has no `hostname`. Linux wakes the watchers of the host name in all namespaces, so
//! each container that another test starts would wake the agent.

use crate::debian::support::Nodes;

const GRAPH: &str = r#"graph: idle
resources:
  pkg: [{name: procps}]
  svc: [{name: systemd-journald, state: running}, {name: quorate, startup: enabled}]
  user: [{name: ann, password: "!"}]
  group: [{name: web}]
  cron: [{name: job, time: "2099-01-01", cmd: "true"}]
  sysctl: [{name: kernel.ostype, value: Linux, persist: false}]
  mount: [{name: /srv/m, device: tmpfs, type: tmpfs}]
  setting: [{name: a, file: /etc/a.ini, value: 1}]
  ssh:authorized_key:
  - name: key
    user: ann
    content: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEB
"#;

/// Succeeds if no thread of the agent runs for 12 seconds. Spare threads end after 10 seconds.
const STAYS_ASLEEP: &str = "pid=$(systemctl show --value --property MainPID idle)
    switches() { grep ctxt_switches /proc/$pid/task/*/status; }
    before=$(switches); sleep 12; after=$(switches)
    echo \"$after\"; test \"$before\" = \"$after\"";

#[test]
#[ignore = "needs a container engine"]
fn engine_idle_agent_never_wakes_up() {
    let node = Nodes::one();
    let first = node.run_once("", GRAPH);
    assert_eq!(first.status, 0, "{}", first.output);
    node.sh("systemd-run --unit idle quorate run --prefix /var/lib/idle yaml /root/once.yaml");
    node.until("quorate status --prefix /var/lib/idle");
    node.until(STAYS_ASLEEP);
}
