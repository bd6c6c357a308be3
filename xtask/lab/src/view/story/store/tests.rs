//! Tests the story of a real cluster with made-up snapshots.

use serde_json::{Value, json};

use crate::view::story::DashboardEntries;
use crate::view::{Observation, Story, What};

/// A load balancer and two web servers, which have converged on deploy 1.
struct Farm {
    snapshot: Value,
    story: Story,
    entries: DashboardEntries,
}

impl Farm {
    fn new() -> Farm {
        let web = json!({"role": "client", "online": true, "roles": ["web"], "deploy": 1,
            "converged": true});
        let lb = json!({"role": "voter", "online": true, "roles": ["balancer"], "deploy": 1,
            "converged": true, "collects_from": ["web1", "web2"],
            "files": [{"id": "file[a]", "path": "/etc/list", "from": ["web1"], "hosts": 2}]});
        let snapshot = json!({"name": "shop", "contact": "live", "leader": "lb",
            "hosts": {"lb": lb, "web1": web, "web2": web}, "deploys": [{"id": 1}]});
        let mut farm = Farm { snapshot, story: Story::default(), entries: DashboardEntries::new() };
        assert_eq!(farm.tell(), "The cluster has 3 hosts, and lb is the leader.");
        farm
    }

    fn set(&mut self, host: &str, key: &str, value: Value) -> &mut Farm {
        self.snapshot["hosts"][host][key] = value;
        self
    }

    /// No time passes, so a snapshot that waited for a burst would not be told.
    fn tell(&mut self) -> String {
        let what = What::Store(serde_json::from_value(self.snapshot.clone()).expect("a snapshot"));
        self.story.push(Observation { t: 1, host: String::new(), what }, 1);
        let step = self.story.steps(1).pop().unwrap_or_default();
        assert_eq!(step.whole, self.entries.is_empty());
        self.entries.extend(step.set);
        step.say
    }
}

#[test]
fn failed_backend_leaves_the_file_and_returns() {
    let mut farm = Farm::new();
    farm.set("web2", "failed", json!(["probe[a]"])).set("lb", "collects_from", json!(["web1"]));
    let effect = "web2's export has left the store, so lb rewrites list.";
    assert_eq!(farm.tell(), format!("probe[a] fails on web2. {effect}"));
    let file = json!({"id": "file[a]", "path": "/etc/list", "from": ["web1"], "others": 1});
    assert_eq!(farm.entries["site/lb"]["files"], json!([file]));
    assert_eq!(farm.entries["site/lb"]["sources"], json!(["web1"]));
    assert_eq!(farm.entries["deploy/1"]["state"], "done");

    // During a retry, the host reports only that it has a problem.
    farm.set("web2", "failed", json!([])).set("web2", "problem", json!("resources"));
    assert_eq!(farm.tell(), "");

    farm.set("web2", "problem", Value::Null).set("lb", "collects_from", json!(["web1", "web2"]));
    let effect = "web2's export is in the store, so lb rewrites list.";
    assert_eq!(farm.tell(), format!("probe[a] recovers on web2. {effect}"));
    assert_eq!(farm.entries["resource/web2/probe[a]"], Value::Null);
}

#[test]
fn outage_keeps_the_hosts_and_its_end_tells_the_changes() {
    let mut farm = Farm::new();
    let live = std::mem::replace(&mut farm.snapshot, json!({"contact": "no-quorum"}));
    assert!(farm.tell().starts_with("The store has lost its quorum"));
    assert_eq!(farm.entries["cluster"]["contact"], "no-quorum");
    assert_eq!(farm.entries["cluster"]["name"], "shop");
    farm.snapshot = json!({"contact": "a word of a later version"});
    assert_eq!(farm.tell(), "The connection to the cluster is lost.");

    farm.snapshot = live;
    farm.snapshot["hosts"]["web1"] = json!({});
    assert!(farm.tell().starts_with("The cluster is reachable and has quorum. web1 is offline."));
    assert_eq!(farm.entries["host/web1"]["role"], "offline");
    assert_eq!(farm.entries["site/web1"]["roles"], json!(["web"]));
}

#[test]
fn rollout_runs_until_its_hosts_answer_and_keeps_its_error() {
    let mut farm = Farm::new();
    farm.snapshot["deploys"] = json!([{"id": 2, "step": [1, 2], "hosts": {"web1": 1}}]);
    let said = farm.set("web1", "deploy", json!(2)).tell();
    assert_eq!(said, "Step 1 of 2: web1 applies deploy 2.");

    farm.snapshot["deploys"] = json!([{"id": 2, "step": [2, 2], "hosts": {"web2": 2}}]);
    farm.tell();
    assert_eq!(farm.entries["deploy/2"]["steps"], json!([["web1"], ["web2"]]));
    assert_eq!(farm.entries["deploy/2"]["state"], "running");

    farm.set("web2", "deploy", json!(2)).set("web2", "failed", json!(["svc[a]"])).tell();
    farm.snapshot["deploys"][0]["rolled_back"] = json!(true);
    let said = farm.set("web2", "deploy", json!(1)).set("web2", "failed", json!([])).tell();
    assert_eq!(said, "Deploy 2 is rolled back, so web2 returns to deploy 1.");
    assert_eq!(farm.entries["deploy/2"]["error"], "web2: svc[a] has failed");
}

#[test]
fn deploy_that_loses_a_host_stays_failed_after_the_next() {
    let mut farm = Farm::new();
    farm.snapshot["deploys"] = json!([{"id": 2, "hosts": {"web1": 1}}]);
    farm.tell();
    farm.set("web1", "online", json!(false)).tell();
    assert_eq!(farm.entries["deploy/2"]["error"], "web1: the host went offline");

    farm.snapshot["deploys"] = json!([{"id": 2}, {"id": 3, "step": [35, 40]}]);
    farm.set("web1", "online", json!(true)).set("web1", "deploy", json!(3)).tell();
    assert_eq!(farm.entries["deploy/2"]["state"], "failed");
    assert_eq!(farm.entries["deploy/3"]["state"], "running");
}

#[test]
fn removed_host_leaves_nothing_behind() {
    let mut farm = Farm::new();
    let said = farm.set("web2", "failed", json!(["a\u{202e}"])).tell();
    assert_eq!(said, "a\u{fffd} fails on web2.");

    farm.snapshot["hosts"].as_object_mut().unwrap().remove("web2");
    assert_eq!(farm.tell(), "web2 is no longer in the cluster.");
    assert!(farm.entries.iter().all(|(key, value)| !key.contains("web2") || value.is_null()));
}
