//! Tests the sentences and the dashboard with made-up and with stored observations.

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::view::observation::{Status, event_of};

fn seen(t: u64, host: &str, key: &str, value: Value) -> Observation {
    serde_json::from_value(json!({"t": t, "host": host, key: value})).unwrap()
}

/// `words` has the kind, the action, the subject and, for a resource, the cause.
fn event(t: u64, host: &str, words: &str) -> Observation {
    let words = Vec::from_iter(words.split(' '));
    let line = json!({"kind": words[0], "action": words[1], "subject": words[2],
        "cause": words.get(3), "text": format!("{} {}: why", words[2], words[1])});
    Observation { t, host: host.into(), what: What::Event(event_of(&line).unwrap()) }
}

/// The status of a voter that runs deploy 1. The ID of each member is its number.
fn status(t: u64, host: &str, leader: &str, resources: Value) -> Observation {
    let members =
        ["1", "2", "3"].map(|id| json!({"id": id, "host": format!("h{id}"), "role": "voter"}));
    let line = json!({"host": host, "role": "voter", "deploy": {"follows": true, "id": 1},
        "cluster": {"quorum": true, "leader": leader, "members": members},
        "graph": {"name": "hello"}, "resources": resources});
    Observation { t, host: host.into(), what: What::Status(Box::new(Status::of(&line))) }
}

/// Tells what happens to three voters, of which h1 leads.
fn tell(later: impl IntoIterator<Item = Observation>) -> (Story, Vec<Step>) {
    let mut all =
        vec![seen(0, "", "cluster", json!({"v": 1, "name": "demo", "voters": 3, "local": false}))];
    for host in ["h1", "h2", "h3"] {
        all.extend([seen(0, host, "power", json!("running")), status(0, host, "h1", json!([]))]);
    }
    all.extend(later);
    Story::of_recording(all)
}

fn sentences(later: impl IntoIterator<Item = Observation>) -> Vec<String> {
    tell(later).1.into_iter().skip(1).map(|step| step.say).filter(|say| !say.is_empty()).collect()
}

fn sum(steps: &[Step]) -> DashboardEntries {
    let mut sum: DashboardEntries = steps.iter().flat_map(|step| step.set.clone()).collect();
    sum.retain(|_, value| !value.is_null());
    sum
}

#[test]
fn election_is_told_in_order_whatever_its_times_say() {
    let said = sentences([
        seen(100, "h1", "power", json!("killed")),
        event(1_090, "h3", "role changed waiting"),
        event(1_100, "h3", "election elected 2"),
        event(1_101, "h3", "election voted 2"),
        event(1_102, "h2", "election candidate 2"),
        event(1_103, "h2", "election elected 2"),
    ]);
    let expected = [
        "h1 is killed, so the store has no leader and accepts no writes.",
        "h2 asks for votes.",
        "h3 votes for h2.",
        "h2 becomes the leader, after 1.0\u{a0}s without one.",
    ];
    assert_eq!(said, expected);
}

#[test]
fn late_rival_does_not_depose_the_winner() {
    let said = sentences([
        seen(100, "h1", "power", json!("killed")),
        event(1_100, "h2", "election candidate 2"),
        event(1_101, "h2", "election elected 2"),
        event(1_102, "h3", "election candidate 3"),
        event(1_103, "h3", "election elected 2"),
    ]);
    assert_eq!(said[1], "h2 and h3 ask for votes.");
    assert!(said.len() == 3 && said[2].starts_with("h2 becomes the leader,"), "{said:?}");
}

#[test]
fn late_events_of_the_winner_are_no_second_election() {
    let said = sentences([
        seen(100, "h1", "power", json!("killed")),
        event(1_100, "h3", "election elected 2"),
        event(2_500, "h2", "election candidate 2"),
        event(2_501, "h2", "election elected 2"),
    ]);
    assert_eq!(said[1..], ["h2 becomes the leader, after 1.0\u{a0}s without one."]);
}

#[test]
fn stopped_cluster_is_not_created_again() {
    let (_, steps) = Story::of_recording(vec![
        seen(0, "h1", "power", json!("stopped")),
        seen(100, "h1", "power", json!("running")),
        event(900, "h1", "election candidate 1"),
        event(901, "h1", "election elected 1"),
    ]);
    assert_eq!(steps.last().unwrap().say, "h1 becomes the leader.");
}

#[test]
fn voter_without_an_agent_does_not_count() {
    let silent = |host| seen(100, host, "status", json!({"role": "no-agent"}));
    let cluster = &sum(&tell([silent("h2"), silent("h3")]).1)["cluster"];
    assert_eq!((&cluster["voters"], &cluster["leader"]), (&json!([1, 3]), &Value::Null));
}

#[test]
fn voters_that_dev_is_starting_cause_no_outage() {
    let banner = json!({"tone": "progress", "title": "Forming a cluster", "text": ""});
    let mut all = vec![seen(0, "", "banner", banner)];
    for host in ["h1", "h2", "h3"] {
        all.push(seen(0, host, "power", json!("running")));
        all.push(seen(100, host, "status", json!({"role": "no-agent"})));
    }
    all.push(status(1_000, "h1", "h1", json!([])));
    assert_eq!(sum(&Story::of_recording(all).1)["cluster"]["leader"], "h1");
}

#[test]
fn restart_leaves_a_host_in_its_step_of_the_deploy() {
    let applied = |t, step| {
        let event = json!({"kind": "deploy", "action": "applied", "subject": "2", "text": "",
            "step": [step, 2]});
        seen(t, "h1", "event", event)
    };
    let (_, steps) = tell([applied(100, 1), applied(9_000, 2)]);
    assert_eq!(steps[2].say, "h1 applies deploy 2 again.");
    assert_eq!(sum(&steps)["deploy/2"]["steps"], json!([["h1"], []]));
}

#[test]
fn status_names_the_leader_if_etcd_uses_other_words() {
    let said = sentences([
        seen(100, "h1", "power", json!("killed")),
        status(2_100, "h3", "h3", json!([])),
    ]);
    assert_eq!(said[1], "h3 becomes the leader, after 2.0\u{a0}s without one.");
}

#[test]
fn old_status_does_not_bring_the_old_leader_back() {
    let handover =
        [event(100, "h2", "election candidate 2"), event(101, "h2", "election elected 2")];
    let (_, steps) = tell(handover.into_iter().chain([status(900, "h1", "h1", json!([]))]));
    assert_eq!(sum(&steps)["cluster"]["leader"], "h2");
}

#[test]
fn loss_of_the_majority_ends_the_writes() {
    let said = sentences(
        [100, 900]
            .into_iter()
            .zip(["h2", "h3"])
            .map(|(t, it)| seen(t, it, "power", json!("killed"))),
    );
    let loss = "so the store has lost its quorum: it accepts no writes, and no export expires.";
    assert_eq!(said, ["h2 is killed.".to_owned(), format!("h3 is killed, {loss}")]);
}

#[test]
fn short_cut_needs_no_election() {
    let said = sentences([
        seen(100, "", "cuts", json!([["h1", "h2"]])),
        seen(110, "", "cuts", json!([["h1", "h2"], ["h1", "h3"]])),
        seen(600, "", "cuts", json!([])),
    ]);
    let expected = [
        "h1 is cut off from h2 and h3, so the store has no leader and accepts no writes.",
        "h1 can reach h2 and h3 again. h1 becomes the leader, after 0.5\u{a0}s without one.",
    ];
    assert_eq!(said, expected);
}

#[test]
fn failure_outlasts_an_older_status_and_the_rollback() {
    let failure = [
        event(100, "h2", "deploy applied 2"),
        status(101, "h2", "h1", json!([{"id": "exec[a]", "state": "ok"}])),
        event(102, "h2", "resource failed exec[a] deploy"),
    ];
    let entries = sum(&tell(failure.clone()).1);
    assert_eq!(entries["resource/h2/exec[a]"], json!({"state": "failed", "error": "why"}));
    assert_eq!(entries["runs/h2"]["id"], 2);
    let rollback = [event(200, "h2", "deploy rolled-back 2"), event(201, "h2", "deploy applied 1")];
    let (_, steps) = tell(failure.into_iter().chain(rollback));
    assert_eq!(sum(&steps)["deploy/2"]["error"], "exec[a] on h2: why");
    assert!(steps.iter().any(|it| it.say == "Deploy 2 is rolled back, so h2 returns to deploy 1."));
}

#[test]
fn deploy_that_leaves_a_failure_is_no_success() {
    let status_under_3 = |t, state, error: Option<&str>| {
        let resources = json!({"exec[a]": {"state": state, "error": error}});
        seen(t, "h2", "status", json!({"role": "voter", "deploy": 3, "resources": resources}))
    };
    let mut later = vec![
        event(100, "h2", "deploy applied 2"),
        event(101, "h2", "resource failed exec[a] deploy"),
        event(1_000, "h2", "deploy applied 3"),
    ];
    for (next, expected) in [
        (status_under_3(1_100, "failed", Some("why")), "failed"),
        (status_under_3(2_000, "running", None), "failed"),
        (status_under_3(3_000, "ok", None), "done"),
        (status_under_3(4_000, "failed", Some("a later fault")), "done"),
    ] {
        later.push(next);
        assert_eq!(sum(&tell(later.clone()).1)["deploy/3"]["state"], expected);
    }
}

#[test]
fn rollback_without_an_error_names_the_silent_host() {
    let stored =
        json!({"kind": "deploy", "action": "stored", "subject": "2", "text": "", "step": [3, 3]});
    let (_, steps) = tell([
        seen(100, "h3", "power", json!("killed")),
        seen(1_000, "h1", "event", stored),
        event(9_000, "h1", "deploy rolled-back 2"),
    ]);
    assert_eq!(steps[2].say, "Deploy 2 begins step 3 of 3. h3 is unreachable.");
    assert_eq!(steps[3].say, "Deploy 2 is rolled back. h3 is unreachable.");
    assert_eq!(sum(&steps)["deploy/2"]["error"], "h3: the host was unreachable");
}

#[test]
fn cluster_is_not_at_rest_before_a_host_is_back() {
    let mut later = vec![];
    for (next, is_at_rest) in [
        (seen(100, "h1", "power", json!("killed")), false),
        (event(1_100, "h2", "election elected 2"), true),
        (seen(2_000, "h1", "power", json!("running")), false),
        (event(9_000, "h1", "role changed voter"), true),
    ] {
        later.push(next);
        assert_eq!(tell(later.clone()).0.is_at_rest(), is_at_rest, "{later:?}");
    }
}

#[test]
fn status_alone_shows_that_a_voter_has_no_quorum() {
    let (story, _) = tell([
        seen(100, "h1", "power", json!("killed")),
        seen(100, "h2", "power", json!("killed")),
        seen(5_000, "h3", "status", json!({"role": "waiting"})),
    ]);
    let outcome = story.outcome();
    assert!(outcome.iter().any(|line| line.starts_with("h3: no quorum")), "{outcome:?}");
}

#[test]
fn host_that_froze_right_after_its_election_leads_when_it_thaws() {
    let (story, _) = tell([
        seen(100, "h1", "power", json!("killed")),
        event(1_100, "h2", "election candidate 2"),
        seen(1_110, "h2", "power", json!("paused")),
        event(1_111, "h2", "election elected 2"),
        seen(1_300, "h2", "power", json!("running")),
        status(1_400, "h2", "h2", json!([])),
    ]);
    assert_eq!(story.outcome().last().unwrap(), "a leader");
}

#[test]
fn retries_of_a_failure_are_told_once() {
    let runs = ["failed", "failed", "failed", "recovered"].into_iter().zip(1..);
    let said = sentences(
        runs.map(|(run, n)| event(n * 1_000, "h1", &format!("resource {run} exec[a] drift"))),
    );
    assert_eq!(said, ["exec[a] fails on h1: why.", "exec[a] recovers on h1."]);
}

/// The status of a voter that collects from these hosts.
fn collector(t: u64, host: &str, sources: &[&str]) -> Observation {
    let mut seen = status(t, host, "h1", json!([]));
    if let What::Status(status) = &mut seen.what {
        status.collects_from = sources.iter().map(|source| (*source).to_owned()).collect();
    }
    seen
}

/// The store has a greeting of each of these hosts.
fn greetings(t: u64, hosts: &[&str]) -> Observation {
    let row = |host| json!({"from": host, "id": "value[a]", "value": "hi", "lifetime": 10});
    seen(t, "", "exports", hosts.iter().map(row).collect())
}

/// h1 gathers the greetings of h2 and h3 into a page. Then the `later` things happen.
fn tell_of_page(later: impl IntoIterator<Item = Observation>) -> Vec<Step> {
    let files = json!([{"id": "file[page]", "path": "/www/page", "lines": ["h2", "h3"]}]);
    let start = [
        collector(0, "h1", &["h2", "h3"]),
        seen(0, "h1", "collected", json!({"files": files})),
        greetings(0, &["h2", "h3"]),
    ];
    tell(start.into_iter().chain(later)).1
}

#[test]
fn export_travels_through_the_store() {
    let (_, steps) = tell([
        greetings(0, &[]),
        event(100, "h2", "resource changed value[a] export"),
        event(101, "h1", "export published value[a]"),
        collector(102, "h2", &["h1"]),
        greetings(103, &["h1"]),
    ]);
    assert_eq!(steps[1].say, "h1 exports value[a] to the store.");
    assert_eq!(steps[1].set["export/h1/value[a]"]["value"], "hi");
    assert_eq!(steps[2].say, "h1's export is in the store, so h2 collects value[a].");

    let travel = |host, way, label| json!([{"host": host, "way": way, "label": label}]);
    assert_eq!(json!(steps[1].go), travel("h1", "export", "value[a]"));
    assert_eq!(json!(steps[2].go), travel("h2", "collect", "exports"));
}

#[test]
fn expiry_is_told_before_its_effect() {
    let steps = tell_of_page([
        seen(100, "h2", "power", json!("killed")),
        event(11_000, "h1", "resource changed file[page] export"),
        collector(11_001, "h1", &["h3"]),
        greetings(12_000, &["h3"]),
    ]);
    assert_eq!(steps[1].set["export/h2/value[a]"]["expires"], 10_100);
    let said = Vec::from_iter(steps.iter().map(|step| &step.say).filter(|say| !say.is_empty()));
    assert_eq!(said[1..], ["h2 is killed.", "h2's export has expired, so h1 rewrites page."]);
    assert!(!sum(&steps).contains_key("export/h2/value[a]"));
}

#[test]
fn late_change_still_names_the_expiry() {
    let steps = tell_of_page([
        seen(100, "h2", "power", json!("killed")),
        greetings(10_000, &["h3"]),
        collector(15_000, "h1", &["h3"]),
        event(16_000, "h1", "resource changed file[page] export"),
    ]);
    assert_eq!(steps.last().unwrap().say, "h2's export has expired, so h1 rewrites page.");
}

#[test]
fn expiry_is_told_if_nobody_collects() {
    let killed = seen(100, "h2", "power", json!("killed"));
    let said = sentences([greetings(0, &["h2"]), killed, greetings(11_000, &[])]);
    assert_eq!(said, ["h2 is killed.", "h2's export has expired."]);
}

#[test]
fn new_leader_restarts_the_clocks() {
    let steps = tell_of_page([
        seen(100, "", "cuts", json!([["h1", "h2"], ["h1", "h3"]])),
        greetings(101, &["h1", "h2"]),
        event(3_000, "h2", "election elected 2"),
    ]);
    let entries = sum(&steps);
    assert_eq!(entries["export/h1/value[a]"]["expires"], 13_000);
    assert_eq!(entries["export/h2/value[a]"]["expires"], Value::Null);
    assert_eq!(entries["host/h1"]["isolated"], true);
    assert_eq!(entries["host/h2"]["isolated"], Value::Null);
}

#[test]
fn healed_host_catches_up_only_on_what_it_has_missed() {
    let cause = |news: Option<Observation>| {
        let steps = tell_of_page(news.into_iter().chain([
            seen(100, "", "cuts", json!([["h1", "h2"], ["h1", "h3"]])),
            seen(20_000, "", "cuts", json!([])),
            event(22_000, "h1", "resource changed file[page] export"),
        ]));
        steps.last().unwrap().say.clone()
    };
    assert_eq!(cause(None), "h1 reads the store again, so h1 rewrites page.");
    let change = event(21_000, "h2", "export published value[a]");
    assert_eq!(cause(Some(change)), "h2's export has changed, so h1 rewrites page.");
}

#[test]
fn recording_of_0_10_shows_its_exports_and_files() {
    let lines = include_str!("recording-0.10.jsonl").lines();
    let (_, steps) =
        Story::of_recording(lines.map(|it| serde_json::from_str(it).unwrap()).collect());
    let first = &steps[0].set;
    assert_eq!(first["export/h2/value[address]"], json!({"from": "h2", "id": "value[address]"}));
    assert_eq!(first["site/h1"]["files"][0]["path"], "/tmp/hello-h1/index.html");
    assert!(steps.iter().any(|it| it.say == "h2's export has expired, so h1 rewrites index.html."));
}

#[test]
fn failure_follows_the_command_that_caused_it() {
    let (_, steps) = tell([
        seen(50, "", "command", json!("kill 7")),
        event(100, "h2", "resource failed probe[a] drift"),
    ]);
    assert_eq!(steps[1].run.as_deref(), Some("kill 7"));
}

#[test]
fn picture_has_200_resources_of_a_host_and_failed_ones_first() {
    let state = |n| if n == 9_999 { "failed" } else { "ok" };
    let all =
        Vec::from_iter((0..10_000).map(|n| json!({"id": format!("file[{n}]"), "state": state(n)})));
    let changes =
        (0..10_000).map(|n| event(100, "h1", &format!("resource changed file[{n}] edit")));
    let late = event(5_000, "h1", "resource failed file[5000] drift");
    let (_, steps) = tell(changes.chain([status(200, "h1", "h1", json!(all)), late]));
    assert_eq!(steps[1].say, "h1 applies 10000 resources.");
    let entries = sum(&steps);
    assert_eq!(entries.keys().filter(|key| key.starts_with("resource/")).count(), 200);
    assert_eq!(entries["host/h1"]["more"], 9_800);
    for id in ["file[9999]", "file[5000]"] {
        assert_eq!(entries[&format!("resource/h1/{id}")]["state"], "failed");
    }
}

#[test]
fn busy_cluster_is_told_while_it_is_busy() {
    let (mut story, _) = tell([]);
    (1..100)
        .for_each(|n| story.push(event(n * 20, "h1", "resource changed file[a] drift"), n * 20));
    assert_eq!(story.steps(2_000).len(), 1);
}

#[test]
fn late_observations_still_share_a_step() {
    let (mut story, _) = tell([]);
    for (host, now) in [("h1", 900), ("h2", 950), ("h3", 1_100)] {
        story.push(event(100, host, "deploy applied 2"), now);
        assert_eq!(story.steps(now), []);
    }
    assert_eq!(story.steps(1_400)[0].say, "Deploy 2 is in the store, so all hosts apply it.");
    story.push(event(600, "h1", "resource changed exec[a] refresh"), 1_500);
    assert_eq!(story.steps(2_000)[0].say, "");
}

#[test]
fn text_from_a_host_is_one_line_without_marks() {
    assert_eq!(crate::view::plain("a\nb\u{202e}c\u{1b}[0m"), "a b\u{fffd}c\u{fffd}[0m");
    assert_eq!(crate::view::plain(&"ä".repeat(5_000)).chars().count(), 2_001);
}

#[test]
fn recording_of_version_1_is_read() {
    let lines = include_str!("recording-1.jsonl").lines();
    let (story, steps) =
        Story::of_recording(lines.map(|it| serde_json::from_str(it).unwrap()).collect());
    assert_eq!(story.outcome()[..2], ["h1: voter, deploy 4", "h2: voter, deploy 4"]);
    assert!(story.outcome().contains(&"deploy 5: rolled back".to_owned()));
    assert!(steps.iter().any(|step| step.say.starts_with("exec[health] fails on h2")));
}

#[test]
fn nodes_of_other_software_miss_no_leader() {
    let settings = json!({"v": 1, "name": "demo", "voters": 2, "local": false, "manual": true,
        "foreign": {"web": "h1", "db": "h2"}});
    let (story, steps) = Story::of_recording(vec![
        seen(0, "", "cluster", settings),
        seen(0, "web", "power", json!("running")),
        seen(0, "db", "power", json!("running")),
        seen(100, "web", "status", json!({"role": "no-agent"})),
        seen(900, "db", "power", json!("killed")),
    ]);
    let said = Vec::from_iter(steps.iter().map(|step| &step.say));
    assert_eq!(said, ["Watching 2 nodes.", "db is killed."]);
    assert_eq!(steps[1].about, ["db"]);
    assert_eq!(sum(&steps)["host/web"], json!({"role": "running"}));
    assert_eq!(sum(&steps)["cluster"]["storeless"], true);
    assert_eq!(story.buttons()[0].command, "cluster start h2");
}

#[test]
fn example_is_offered_only_while_all_graphs_are_empty() {
    let is_offered = |exports: [usize; 3]| {
        let statuses = ["h1", "h2", "h3"].into_iter().zip(exports).map(|(host, count)| {
            seen(100, host, "status", json!({"graph": "site", "has_file": true, "exports": count}))
        });
        tell(statuses).0.buttons().iter().any(|button| button.word == "deploy")
    };
    assert!(is_offered([0, 0, 0]));
    assert!(!is_offered([0, 1, 0]));
}

#[test]
fn only_voter_cannot_be_killed() {
    let members = json!({"1": ["h1", "voter"]});
    let (story, _) = Story::of_recording(vec![
        seen(0, "h1", "power", json!("running")),
        seen(0, "h1", "status", json!({"role": "voter", "leads": true, "members": members})),
    ]);
    assert_eq!(Vec::from_iter(story.buttons().iter().map(|button| button.word)), ["add"]);
}

#[test]
fn banner_keeps_its_lines_and_ends_the_example_deploys() {
    let banner = json!({"tone": "mistake", "title": "No", "text": "site.yaml:3\n  ^\u{1b}"});
    let ports = json!([{"host": "h2", "port": 80, "local": 8080}]);
    let (story, steps) = tell([seen(1, "", "banner", banner), seen(1, "", "ports", ports.clone())]);
    assert_eq!(sum(&steps)["banner"]["lines"], json!(["site.yaml:3", "  ^\u{fffd}"]));
    assert_eq!(sum(&steps)["site/h2"]["ports"], ports);
    assert!(story.buttons().iter().all(|button| !button.node.is_empty()));
}

fn any_observation() -> impl Strategy<Value = Observation> {
    const EVENTS: [&str; 12] = [
        "role changed voter",
        "role changed waiting",
        "election candidate 2",
        "election elected 3",
        "election lost-leader 1",
        "deploy stored 2",
        "deploy applied 2",
        "deploy applied 1",
        "deploy rolled-back 2",
        "resource failed exec[a] deploy",
        "resource changed file[b] export",
        "new-kind new-action x",
    ];
    (1..5_000_u64, 1..=3, 0..18_usize).prop_map(|(t, number, kind)| {
        let host = format!("h{number}");
        match kind {
            12..16 => seen(
                t,
                &host,
                "power",
                ["running", "killed", "paused", "removed"][kind - 12].into(),
            ),
            16 => seen(t, "", "cuts", json!([["h1", host]])),
            17 => status(t, &host, &host, json!([{"id": "file[c]", "state": "ok"}])),
            _ => event(t, &host, EVENTS[kind]),
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 128,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn steps_add_up_to_the_world(later in prop::collection::vec(any_observation(), 0..40)) {
        let (story, steps) = tell(later);
        let mut whole = entries::cluster(&story.world, false);
        whole.extend(story.world.hosts.keys().flat_map(|it| entries::resources(&story.world, it)));
        prop_assert_eq!(sum(&steps), whole);
        prop_assert!(steps.windows(2).all(|it| it[0].n + 1 == it[1].n && it[0].t <= it[1].t));
    }
}
