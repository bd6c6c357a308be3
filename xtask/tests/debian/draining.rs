//! Tests which changes of a real service drain its export.

use crate::debian::support::Nodes;

/// The service notes the list of backends at each reload and stop.
const UNIT: &str = "[Service]\nExecStart=/bin/sleep infinity\n\
    ExecReload=/bin/sh -c 'echo reload $$(cat /run/list) >>/run/seen'\n\
    ExecStop=/bin/sh -c 'echo stop $$(cat /run/list) >>/run/seen'\n";
const RULE: &str = "\
language: 3
graph: g
collect:
- {rule: pool, kind: value,
   gather: {kind: file, name: list, path: /run/list, content: '{{ exports | length }}'}}
";

fn site(service: &str, configuration: &str) -> String {
    format!(
        "{RULE}resources:\n  svc: [{{name: app, {service}}}]\n  \
         file: [{{name: /etc/app.conf, content: {configuration}}}]\n  \
         value: [{{name: backend, any: up, export: {{while: 'svc[app]', linger: 2s}}}}]\n"
    )
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_restart_stop_and_undo_drain_but_no_reload() {
    let node = Nodes::one();
    node.write("/etc/systemd/system/app.service", UNIT);
    let running = site("state: running", "a");
    for (site, seen, backends) in [
        (running.clone(), "", 1),
        (site("state: running", "b"), "reload 1", 1),
        (site("state: running, refresh: restart", "a"), "stop 0", 1),
        (site("state: stopped", "a"), "stop 0", 0),
        (running, "", 1),
        (RULE.to_owned(), "stop 0", 0),
    ] {
        node.sh(": >/run/seen");
        node.serve(&site);
        if site == RULE {
            // An undo that stops a service needs consent. Its export does not wait for that.
            node.until("quorate undo | grep 'svc.app.: stop'");
            node.sh("quorate undo --apply");
        }
        node.until(&format!(
            "grep -x {backends} /run/list && test \"$(cat /run/seen)\" = '{seen}'"
        ));
        node.until("quorate status | grep 'converged *yes'");
    }
    assert_eq!(node.log().matches("drained value[backend]").count(), 2, "{}", node.log());
}
