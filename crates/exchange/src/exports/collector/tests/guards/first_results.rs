//! Tests when the resources after a rule wait for it.

use super::*;

fn blocking(name: &str) -> String {
    format!("rule: {name}, expect: {{min: 2, block: true}}, {GATHER}")
}

fn waits(host: &mut Host, exporters: &[&str]) -> bool {
    host.sees(0, exporters).places[0].wait.is_some()
}

#[test]
fn empty_or_held_result_ends_the_wait() {
    for rule in ["rule: r", "rule: r, expect: {min: 2}", GATHER] {
        let mut host = Host::new(rule);
        host.has_read = false;
        assert!(waits(&mut host, &[]), "{rule}");
        host.has_read = true;
        assert!(!waits(&mut host, &[]), "{rule}");
    }
}

#[test]
fn block_waits_for_the_minimum_only_once() {
    let mut host = Host::new(&blocking("r"));
    assert!(waits(&mut host, &["a"]));
    host.restart(1);
    assert!(waits(&mut host, &["a"]));
    assert!(!waits(&mut host, &["a", "b"]));

    host.restart(2);
    host.has_read = false;
    host.edit(&blocking("renamed"));
    assert!(!waits(&mut host, &[]));
}

#[test]
fn operator_can_end_a_block() {
    let mut host = Host::new(&blocking("r"));
    assert!(waits(&mut host, &["a"]));
    host.accepted.push("r".into());
    assert!(!waits(&mut host, &["a"]));
}

#[test]
fn rule_that_returns_with_a_rollback_needs_no_store() {
    let mut host = Host::new(GATHER);
    host.sees(0, &["a"]);
    host.has_read = false;
    host.edit("rule: other");
    assert!(waits(&mut host, &[]));
    host.edit(GATHER);
    assert!(!waits(&mut host, &[]));
}

#[test]
fn only_new_rules_wait_after_an_upgrade() {
    let mut host = Host::new(GATHER);
    host.collector.first_results = FirstResults::unknown();
    host.has_read = false;
    assert!(!waits(&mut host, &[]));
    host.collector.first_results.complete();
    assert!(!waits(&mut host, &[]));
    host.edit("rule: new");
    assert!(waits(&mut host, &[]));
}

#[test]
fn stored_results_open() {
    let stored = include_bytes!("../../../../../../../tests/compat/results-1.json");
    let mut host = Host::new(&blocking("r"));
    host.collector.first_results = FirstResults::decode(stored).unwrap();
    assert!(!waits(&mut host, &[]));
    assert_eq!(host.collector.first_results.encode().unwrap(), stored);
}
