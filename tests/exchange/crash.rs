//! Tests that a power loss in the middle of a change never moves a collected list backwards.

use std::fs;
use std::process::Command;

use nix::sys::signal::Signal;
use quorate_protocol::status::State;
use support::host::Host;
use support::process::Process;
use support::{StatusExt, wait_for};

const BACKEND: &str = "graph: g
resources: {value: [{name: backend, any: old, export: true}]}
";
const BALANCER: &str = "language: 3
graph: g
resources: {file: [{name: other, path: DIR/other, content: x}]}
collect:
- rule: backends
  kind: value
  gather:
    kind: file
    name: list
    path: DIR/list
    content: '{% for e in exports %}{{ e.fields.any }}{% endfor %}'
";

fn traces_all_threads(tracer: i32, pid: i32) -> bool {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).expect("a running process");
    threads.flatten().all(|thread| {
        let status = fs::read_to_string(thread.path().join("status")).unwrap_or_default();
        status.contains(&format!("TracerPid:\t{tracer}\n"))
    })
}

#[test]
#[ignore = "needs etcd, needs strace"]
fn list_keeps_its_content_if_the_power_fails_during_a_save() {
    if Command::new("strace").arg("-V").output().is_err() {
        return support::skip("some tests need strace");
    }
    let [voter, lb] = ["voter", "lb"].map(Host::new);
    let graph = voter.write("site.yaml", BACKEND);
    let mut store = voter.start_with(&voter.words_for(&[], &["yaml", graph.to_str().unwrap()]));
    store.role(support::Role::Voter);
    let graph = lb.write("site.yaml", BALANCER);
    let start = || lb.client(&[&voter], &["yaml", graph.to_str().unwrap()]);
    let mut balancer = start();
    balancer.until(|status| status.converged && lb.read("list").as_deref() == Some("old"));

    // From now on, no sync of the saved exports ends.
    let saved = lb.state().join("collected.json");
    let on_disk = fs::read(&saved).unwrap();
    let mut strace = Command::new("strace");
    strace.args(["-f", "-q", "-o", "/dev/null", "-e", "inject=fsync,fdatasync:delay_enter=600s"]);
    let hang = Process::start(strace.arg("-P").arg(&saved).arg(format!("-p{}", balancer.pid())));
    wait_for("strace", || traces_all_threads(hang.pid(), balancer.pid()).then_some(()));

    voter.write("site.yaml", &BACKEND.replace("old", "new"));
    wait_for("the save", || (fs::read(&saved).unwrap() != on_disk).then_some(()));
    // These repairs begin later, so an agent that did not wait would have written the list by then.
    for _ in 0..3 {
        lb.write("other", "edited");
        wait_for("the repair", || (lb.read("other")? == "x").then_some(()));
    }

    // Both hosts lose their power, and with it all that was not synced.
    balancer.signal(Signal::SIGKILL);
    drop(hang);
    balancer.end();
    store.kill();
    wait_for("the end of etcd", || voter.etcds().is_empty().then_some(()));
    fs::write(&saved, on_disk).unwrap();
    let before = lb.read("list");

    let balancer = start();
    balancer.until(|status| status.is("file[list]", State::Ok));
    assert_eq!(lb.read("list"), before);
}
