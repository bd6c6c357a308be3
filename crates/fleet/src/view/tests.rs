//! Tests which snapshot the keys of a store give.

use serde_json::{Value, json};

use super::mirror::{Mirror, Outage, Update};
use super::snapshot;
use quorate_base::spec::{Fields, HostSelector};
use quorate_base::store::follow::FollowEvent;
use quorate_base::store::{Batch, Change, Entry, PREFIX, Snapshot, StoreError};
use quorate_exchange::deploys;
use quorate_exchange::exports::records::record::{self, Life, Record};

/// A report without the keys that only the view reads.
const BARE_REPORT: &str = r#"{"v":1,"generation":1,"exports":"","converged":true,
    "deploy":{"follows":true},"collects":["default/value"]}"#;
const FULL_REPORT: &str = r#"{"v":1,"generation":1,"exports":"","converged":true,
    "deploy":{"follows":true,"failed":["probe[a]"],"failures":1,"problem":"resources"},
    "collects":["default/value"],"collects_from":["w2"],"roles":["proxy"],"groups":["edge"],
    "drained":true}"#;
const PUBLISHER: &str =
    r#"{"v":1,"instance":"i","run":"r","session":"s","gen":1,"count":1,"digest":"","slots":[]}"#;

fn reset(mirror: &mut Mirror, prefix: String) {
    mirror.apply(Update::Keys(prefix, FollowEvent::Reset(Snapshot::default())));
}

fn empty_store() -> Mirror {
    let mut mirror = Mirror::default();
    for prefix in Mirror::prefixes() {
        assert_eq!(snapshot::of(&mirror), None, "half a cluster is not shown");
        reset(&mut mirror, prefix);
    }
    mirror
}

fn put(mirror: &mut Mirror, key: &str, value: &str) {
    let key = format!("{PREFIX}{key}");
    let prefix = Mirror::prefixes().into_iter().find(|prefix| key.starts_with(prefix));
    let changes = vec![Change::Put(Entry { key, value: value.into(), revision: 1, lease: None })];
    let event = FollowEvent::Changes(Batch { revision: 1, changes });
    mirror.apply(Update::Keys(prefix.expect("a watched key"), event));
}

fn add_host(mirror: &mut Mirror, name: &str, report: &str) {
    put(mirror, &format!("host/{name}"), "{}");
    put(mirror, &format!("conv/{name}"), report);
}

fn put_step(mirror: &mut Mirror, step: u32, on: &[&str]) {
    let record = json!({
        "v": 1, "sha256": "a", "size": 1, "by": "ann", "at": 1, "on": on, "step": step, "steps": 3,
    });
    put(mirror, &format!("deploy/{:020}", 1), &record.to_string());
}

fn shown(mirror: &Mirror) -> Value {
    json!(snapshot::of(mirror).expect("a snapshot"))
}

#[test]
fn outage_lasts_until_every_watch_has_caught_up() {
    let mut mirror = empty_store();
    let lost = FollowEvent::Lost(StoreError::Unavailable("no leader".into()));
    mirror.apply(Update::Keys(deploys::prefix(), lost));
    assert_eq!(shown(&mirror)["contact"], "lost");

    mirror.apply(Update::Contact(Some(Outage::NoQuorum("1 of 3".into()))));
    mirror.apply(Update::Contact(None));
    assert_eq!(shown(&mirror)["contact"], "no-quorum");
    assert_eq!(shown(&mirror)["why"], "1 of 3");

    reset(&mut mirror, deploys::prefix());
    assert_eq!(shown(&mirror)["contact"], "live");
}

#[test]
fn late_change_does_not_end_an_outage() {
    let mut mirror = empty_store();
    mirror.apply(Update::Contact(Some(Outage::Lost("silence".into()))));
    add_host(&mut mirror, "w1", BARE_REPORT);
    assert_eq!(shown(&mirror)["contact"], "lost");
}

#[test]
fn host_is_shown_as_it_reports_itself() {
    let mut mirror = empty_store();
    add_host(&mut mirror, "lb", FULL_REPORT);
    let wanted = json!({
        "role": "client", "online": true, "roles": ["proxy"], "groups": ["edge"],
        "collects_from": ["w2"], "exports": 0, "drained": true, "deploy": null, "has_file": false,
        "converged": true, "paused": false, "failed": ["probe[a]"], "failures": 1,
        "problem": "resources", "rejected": null,
    });
    assert_eq!(shown(&mirror)["hosts"]["lb"], wanted);
}

#[test]
fn older_agent_is_grouped_by_its_label() {
    let mut mirror = empty_store();
    add_host(&mut mirror, "lb", BARE_REPORT);
    put(&mut mirror, "h/lb", r#"{"v":1,"labels":{"role":"proxy"}}"#);
    assert_eq!(shown(&mirror)["hosts"]["lb"]["groups"], json!(["proxy"]));
}

#[test]
fn unreadable_or_outdated_report_is_not_converged() {
    let mut mirror = empty_store();
    add_host(&mut mirror, "w1", BARE_REPORT);
    add_host(&mut mirror, "w2", "[");
    add_host(&mut mirror, "w3", BARE_REPORT);
    put_step(&mut mirror, 1, &["w1"]);
    let converged = |host| shown(&mirror)["hosts"][host]["converged"] == true;
    assert_eq!(["w1", "w2", "w3"].map(converged), [false, false, true]);
}

#[test]
fn deploy_without_steps_awaits_all_its_hosts() {
    let mut mirror = empty_store();
    add_host(&mut mirror, "w1", BARE_REPORT);
    let record = r#"{"v":1,"sha256":"a","size":1,"by":"ann","at":1}"#;
    put(&mut mirror, &format!("deploy/{:020}", 1), record);
    assert_eq!(shown(&mirror)["deploys"][0]["hosts"], json!({"w1": 1}));
}

#[test]
fn deploy_that_the_store_has_lost_is_a_problem() {
    let mut mirror = empty_store();
    add_host(&mut mirror, "w1", &BARE_REPORT.replace("true}", r#"true,"id":7}"#));
    assert_eq!(shown(&mirror)["hosts"]["w1"]["problem"], "store");
}

#[test]
fn offline_host_stays_until_it_is_decommissioned() {
    let mut mirror = empty_store();
    put(&mut mirror, "f/w1", "{}");
    assert_eq!(shown(&mirror)["hosts"]["w1"]["online"], false);
    put(&mut mirror, "h/w1", r#"{"v":1,"decommissioned":true}"#);
    assert_eq!(shown(&mirror)["hosts"], json!({}));
}

#[test]
fn hosts_get_only_the_steps_that_the_view_has_seen() {
    let hosts = ["w1", "w2", "w3"];
    let mut mirror = empty_store();
    for host in hosts {
        add_host(&mut mirror, host, BARE_REPORT);
    }

    for (first, wanted) in [(1, json!({"w1": 1, "w2": 2, "w3": 3})), (2, json!({"w3": 3}))] {
        reset(&mut mirror, deploys::prefix());
        for step in first..=3 {
            put_step(&mut mirror, step, &hosts[..step as usize]);
        }
        assert_eq!(shown(&mirror)["deploys"][0]["hosts"], wanted);
    }
}

#[test]
fn unlisted_exporters_follow_topics_and_recipients() {
    let mut mirror = empty_store();
    add_host(&mut mirror, "lb", BARE_REPORT);
    for (from, kind, to) in [("w1", "value", "l*"), ("w2", "value", "db"), ("w3", "file", "*")] {
        let export = Record {
            generation: 1,
            session: "s".into(),
            life: Life::Permanent,
            fields: Fields::default(),
            labels: [].into(),
            to: HostSelector::Names(vec![to.to_owned()]),
            seal: None,
        };
        let export = String::from_utf8(record::encode(kind, &export)).unwrap();
        put(&mut mirror, &format!("x/default/{kind}/{from}/a"), &export);
        put(&mut mirror, &format!("xo/{from}"), PUBLISHER);
    }
    assert_eq!(shown(&mirror)["hosts"]["lb"]["collects_from"], json!(["w1"]));

    reset(&mut mirror, format!("{PREFIX}x/"));
    assert_eq!(shown(&mirror)["hosts"]["lb"]["collects_from"], json!([]));
}
