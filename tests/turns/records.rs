//! What a later agent must still read from `services.json`.

use std::collections::BTreeSet;

use quorate_base::ident::ResourceId;
use quorate_services::HostServices;
use serde_json::Value;

/// A service in its turn, with a gathered file and a renamed lock.
const SAMPLE: &str = r#"{"v": 1, "boot": "1", "failures": {}, "services": {"exec[app]": {
  "lock": "front", "former_lock": "web", "has_worked": true,
  "former_name": "exec[old]", "min_up": 2, "wanted_probes": "098f6bcd4621d373",
  "running": {
    "parts": {"exec[app]": "5d41402abc4b2a76", "file[peers]": "7d793037a0760186"},
    "needs": ["file[peers]"], "checks": {}, "probes": "098f6bcd4621d373", "exports": [],
    "templates": {"file[peers]": {
      "fields": {"path": "/srv/peers", "content": "{{ vars.port }} {{ exports | length }}"},
      "bindings": {
        "dialect": "site3", "vars": {"port": {"int": 80}}, "params": {"tls": {"bool": true}},
        "outputs": {}, "me": {"host": {"str": "w1"}}, "item": {"list": [{"str": "a"}]},
        "overruled": ["port"], "role": "app", "files": {"peers.j2": {"str": "text"}},
        "is_hidden": false, "is_private": false}}}},
  "turn": {"stage": "changing", "was_serving": true, "excused": [], "change": null,
           "covers_wanted": false, "is_forgiven": false}}}}"#;

#[test]
fn stored_record_keeps_its_templates_and_its_former_lock() {
    // This call reads the records, and writes them again.
    let interrupted = BTreeSet::from([ResourceId::new("exec", "app")]);
    let saved = HostServices::note_interruptions(SAMPLE.as_bytes(), "1", &interrupted).unwrap();

    let [old, new] = [SAMPLE.as_bytes(), &saved].map(|bytes| {
        serde_json::from_slice::<Value>(bytes).unwrap()["services"]["exec[app]"].take()
    });
    for key in ["former_lock", "former_name", "min_up", "wanted_probes", "running"] {
        assert_eq!(new[key], old[key]);
    }
}
