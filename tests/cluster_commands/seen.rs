//! `cluster status` and `cluster explain`.

use serde_json::Value;
use support::wait_for;

use super::hosts::{Host, hosts, of, up};

// tier: quick
#[test]
#[ignore = "needs etcd"]
fn status_is_equal_on_all_hosts_and_explains_the_spare() {
    let hosts = hosts(4, 3);
    let why = "stays a spare, because the cluster already has 3 voters";
    for host in &hosts {
        let report = host.until("the reason", |report| {
            let waiting = report["cluster"]["hosts"].as_array().and_then(|all| {
                all.iter().find(|one| one["role"] == "volunteer" && one["why"][0] == why)
            });
            waiting.is_some()
        });
        assert_eq!(up(&report), 3, "{report}");
        assert_eq!(report["cluster"]["tolerance"], 1);
        assert_eq!(report["cluster"]["pending"], serde_json::Value::Null);
        let leader = report["cluster"]["leader"].as_str().unwrap();
        assert_eq!(of(&report, leader)["member"]["health"]["version"], etcd_version(host));
        let text = host.cluster(&["status"]);
        assert_eq!(text.code, 0, "{}", text.all());
        assert!(text.out.contains(&format!(": {why}\n")), "{}", text.out);
        assert!(text.out.contains("tolerance  1 failure\n"), "{}", text.out);
        let said = host.cluster(&["explain"]);
        assert_eq!(said.code, 0, "{}", said.all());
        assert!(said.out.contains("\nnext       nothing\n"), "{}", said.out);
        assert!(
            said.out.contains("3 of 3 up, quorum 2, desired 3, 3 possible with the current hosts"),
            "{}",
            said.out
        );
    }
}

fn etcd_version(host: &Host) -> String {
    let status = host.cluster(&["status", "--json"]).json();
    status["etcd"].as_str().expect("a version").to_owned()
}

#[test]
#[ignore = "needs etcd"]
fn cluster_explain_works_from_a_saved_file() {
    let hosts = hosts(1, 1);
    hosts[0].until("a decision", |_| hosts[0].cluster(&["explain"]).code == 0);
    let kept = hosts[0].cluster(&["explain", "--json"]).out;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("seen.json");
    let with_spare = kept
        .replace("\"desired\":1", "\"desired\":3")
        .replace("\"spares\":[]", "\"spares\":[{\"since\":1,\"host\":\"h2\"}]");
    assert_ne!(kept, with_spare);
    std::fs::write(&file, with_spare).unwrap();
    let said = hosts[0].cluster(&["explain", file.to_str().unwrap()]);
    assert!(said.out.contains("next       adds h2 as a learner"), "{}", said.all());
}

#[test]
#[ignore = "needs etcd"]
fn status_without_quorum_names_missing_hosts_and_next_step() {
    let mut hosts = hosts(3, 3);
    hosts[1].kill();
    hosts[2].kill();
    let report = hosts[0].until("no quorum", |report| report["cluster"]["quorum"] == false);
    assert_eq!(report["cluster"]["tolerance"], serde_json::Value::Null);
    let said = hosts[0].cluster(&["status"]);
    assert_eq!(said.code, 1, "{}", said.all());
    let note = said.out.lines().find(|line| line.starts_with("note")).unwrap_or_default();
    assert!(note.contains("waiting for quorum: 1 of 3 voters up, 1 more needed (missing h"));
    assert!(note.ends_with("`quorate cluster recover --lost-quorum`"), "{note}");
    let said = hosts[0].cluster(&["explain"]);
    assert_eq!(said.code, 3, "{}", said.all());
    assert!(said.err.starts_with("error: cannot explain the membership: "), "{}", said.err);
    // Restart the host while the other voters stay down. Without a quorum, its etcd serves no
    // clients. The host must still count itself as a running voter in its status.
    hosts[0].kill();
    hosts[0].join(5, None);
    hosts[0].until("it counts itself", |report| {
        let note = report["cluster"]["note"].as_str().unwrap_or_default();
        note.starts_with("waiting for quorum: 1 of 3 voters up, 1 more needed (missing h")
    });
    // The status must show the desired size as unknown, because nobody can read the store now.
    let said = hosts[0].cluster(&["status"]);
    assert_eq!(said.code, 1, "{}", said.all());
    let wanted = "\nvoters     1 of 3 up, desired number unknown\n";
    assert!(said.out.contains(wanted), "{}", said.out);
    assert_eq!(hosts[0].cluster(&["status", "--json"]).json()["cluster"]["desired"], Value::Null);
}

#[test]
#[ignore = "needs etcd"]
fn cluster_status_distinguishes_standalone_from_no_agent() {
    let mut host = Host::new("h1");
    let said = host.cluster(&["status"]);
    assert_eq!(said.code, 1, "{}", said.all());
    assert!(said.err.contains("no agent answers in"), "{}", said.err);
    host.start(&[]);
    let said = wait_for("an answer", || Some(host.cluster(&["status"])).filter(|it| it.code != 1));
    assert_eq!(said.code, 3, "{}", said.all());
    assert!(said.err.contains("is not in a cluster"), "{}", said.err);
}
