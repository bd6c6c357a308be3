//! Tests the shortest `lifetime` with real agents.

use std::time::Duration;

use nix::sys::signal::Signal;
use quorate_exchange::exports::records::record::{Life, decode};
use support::Agent;
use support::host::Host;

const BACKEND: &str = "graph: g
resources: {value: [{name: backend, any: first, export: {lifetime: 2s}}]}
";
const BALANCER: &str = "language: 3
graph: g
collect:
- rule: backends
  kind: value
  gather:
    kind: file
    name: list
    path: DIR/list
    content: '{% for e in exports %}{{ e.fields.any }}{% endfor %}'
";

/// Longer than the lifetime and its grace together.
const STALL: Duration = Duration::from_secs(5);

fn client(host: &Host, voter: &Host, graph: &str) -> Agent {
    host.client(
        &[voter],
        &["yaml", host.write("site.yaml", graph).to_str().expect("a path in UTF-8")],
    )
}

#[test]
#[ignore = "needs etcd"]
fn short_lifetime_drops_a_dead_host_but_survives_a_stall() {
    let [voter, web, lb] = ["voter", "web", "lb"].map(Host::new);
    let store = voter.start(&[]);
    store.role(support::Role::Voter);
    let mut backend = client(&web, &voter, BACKEND);
    let balancer = client(&lb, &voter, BALANCER);
    let await_list = |text| balancer.until(|_| lb.read("list").as_deref() == Some(text));
    await_list("first");
    backend.kill();
    await_list("");
    let backend = client(&web, &voter, BACKEND);
    await_list("first");

    // The backend needs longer than the store to come back.
    voter.signal_etcd(Signal::SIGSTOP);
    backend.signal(Signal::SIGSTOP);
    std::thread::sleep(STALL);
    voter.signal_etcd(Signal::SIGCONT);
    std::thread::sleep(STALL);
    assert_eq!(lb.read("list").unwrap(), "first");
    backend.signal(Signal::SIGCONT);
    web.write("site.yaml", &BACKEND.replace("first", "second"));
    await_list("second");
}

#[test]
fn stored_record_with_a_short_lifetime_is_read() {
    let record = r#"{"v":3,"schema":"value@1","life":"10s","session":"2s/a@7","gen":1,
        "fields":{},"digest":""}"#;
    let decoded = decode("value", record.as_bytes());
    assert_eq!((decoded.life, decoded.at), (Life::For(2), Some(7)));
}
