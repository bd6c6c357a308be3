//! Tests the format of the status, and that the status of another version can be read.

use serde_json::json;

use super::*;

fn standalone() -> Value {
    json!({
        "v": 1, "host": "h1", "instance": "i", "pid": 7, "version": "0.1.0", "state_dir": "/s",
        "mode": "standalone", "role": "standalone", "reason": null, "cluster": null,
        "graph": {"name": "site", "file": null, "generation": 1, "error": null},
        "deploy": null, "converged": true, "paused": null, "drift": 0, "waits_for": [],
        "problems": [],
        "resources": [{
            "id": "noop[n]", "state": "would-change", "error": null, "blocked_by": [], "from": [],
            "outcome": null, "since_ms": 5, "next_retry_ms": null, "changed_back": null,
            "retries_left": null}],
        "exports": 0, "collected": 0, "judged": 0, "messages": [], "health": "ok", "held": 0,
        "store": {"state": "live", "revision": 1, "stale_since": null}})
}

#[test]
fn standalone_status_has_no_cluster_keys() {
    let status = Status::from_json(&standalone());
    assert_eq!(status.resources_in(State::WouldChange).count(), 1);
    assert_eq!(
        (status.mode.known(), status.health.known()),
        (Some(Mode::Standalone), Some(Health::Ok))
    );
    assert_eq!(status.store.state, StoreState::Live);
    assert_eq!(status.to_json().to_string(), standalone().to_string());
}

#[test]
fn client_status_keeps_null_as_etcd_version() {
    let mut document = standalone();
    document["etcd"] = Value::Null;
    document["cluster_converged"] = json!(false);
    document["cluster_missing"] = json!([{"host": "h2", "why": "is at work"}]);
    document["deploys"] = json!({"h1": 2});
    assert_eq!(Status::from_json(&document).to_json(), document);
}

#[test]
fn unknown_words_are_kept_and_unknown_keys_ignored() {
    let text = r#"{"role": "witness", "new": 1, "resources": [{"state": "paused", "new": 1}],
        "cluster": {"quorum": true, "members": [{"role": "witness"}]}}"#;
    let status = Status::parse(text).unwrap();
    assert_eq!(status.role, Lenient::Unknown("witness".to_owned()));
    assert_eq!(status.resources[0].state.to_string(), "paused");
    assert!(status.has_quorum());
    assert_eq!(status.cluster.unwrap().members[0].role.to_string(), "witness");
}

#[test]
fn key_with_another_type_counts_as_missing() {
    let status = Status::parse(r#"{"v": 2, "host": "h1", "exports": ["a"]}"#).unwrap();
    assert_eq!(status, Status { v: 2, host: "h1".to_owned(), ..Status::default() });
    assert!(Status::parse("").is_err());
}
