//! Deploys settings that stop the agent to three voters.

use super::support::{Nodes, Output};

/// Notes all the time how many voters are down.
const WATCHER: &str = r#"while :; do
    down=0
    for host in h1 h2 h3; do (: </dev/tcp/$host/2379) 2>/dev/null || down=$((down + 1)); done
    echo $down
    sleep 0.2
done >/root/down
"#;

fn site(resources: &str) -> String {
    let service = "svc: [{name: quorate, state: running}]";
    format!("language: 3\ngraph: g\ngone: remove\nresources: {{{service}, {resources}}}\n")
}

/// Deploys the resources, and checks that all hosts fail with this cause.
#[track_caller]
fn fails(nodes: &Nodes, resources: &str, cause: &str) {
    nodes.write("/root/site/site.yaml", &site(resources));
    let Output { status, output } =
        nodes.try_sh("quorate deploy --confirm all --wait 200 /root/site");
    assert_eq!((status, output.matches(cause).count() > 0), (6, true), "{output}");
    let states = nodes.until("quorate deploy status");
    assert!(!states.contains("converged"), "{states}");
}

fn variables(text: &str) -> String {
    format!("file: [{{name: /etc/default/quorate, content: {text:?}}}]")
}

#[test]
#[ignore = "needs a container engine"]
fn engine_voters_survive_settings_that_stop_the_agent() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("site.yaml"), site("")).unwrap();
    let nodes = Nodes::up(&["--nodes", "3", "--deploy", directory.path().to_str().unwrap()]);
    nodes.write("/root/watcher", WATCHER);
    nodes.sh("systemd-run --unit watcher bash /root/watcher");
    let process = "systemctl show --value --property MainPID quorate";
    let first = nodes.sh(process);

    // The check finds these, so no agent restarts.
    let metrics = "QUORATE_PROMETHEUS_LISTEN=192.0.2.1\n";
    fails(&nodes, &variables(metrics), "--public-metrics");
    let unit = "file: [{name: /etc/systemd/system/quorate.service.d/bad.conf, \
                content: \"[Service]\\nExecStartPre=/bin/false\"}]";
    fails(&nodes, unit, "would not start with its new settings");
    assert_eq!(nodes.sh(process), first);

    // Only a real start finds that no host has this address.
    let public = variables(&format!("{metrics}QUORATE_PUBLIC_METRICS=1\n"));
    fails(&nodes, &public, "did not start with the new ones: metrics cannot be served");
    nodes.until("quorate cluster status | grep '3 of 3 up'");

    nodes.sh("quorate deploy rollback --confirm all --wait 200 1");
    nodes.until("quorate deploy status --check");
    assert_eq!(nodes.sh("sort -u /root/down | xargs"), "0 1");
}
