//! Tests the verdict on the status of an older agent, and the wording of reasons.

use serde_json::{Value, json};

use super::*;
use crate::status::Status;

fn kinds(status: Value) -> Vec<ProblemKind> {
    let verdict = Status::from_json(&status).verdict();
    verdict.failures(Purpose::Status).filter_map(|problem| problem.kind.known()).collect()
}

#[test]
fn older_status_shows_each_of_its_problems() {
    let resource = |resource: Value| json!({"resources": [resource]});
    let rejected = json!({"follows": true, "rejected": {"id": 3, "why": "no"}});
    for (status, kind) in [
        (resource(json!({"state": "failed"})), ProblemKind::ResourceFailed),
        (resource(json!({"state": "blocked"})), ProblemKind::ResourceBlocked),
        (
            resource(json!({"id": "probe[p]", "state": "running", "health": "unhealthy"})),
            ProblemKind::ProbeFailing,
        ),
        (json!({"graph": {"error": "no"}}), ProblemKind::GraphRejected),
        (json!({"graph": {"error": "no"}, "deploy": rejected}), ProblemKind::DeployRejected),
        (json!({"health": "degraded", "graph": {"stale": ["no"]}}), ProblemKind::SiteOutdated),
        (json!({"health": "degraded", "held": 2}), ProblemKind::ExportRejected),
        (json!({"health": "degraded", "held_undos": 0}), ProblemKind::UndoHeld),
        (json!({"health": "degraded"}), ProblemKind::StoreReplaced),
    ] {
        assert_eq!(kinds(status.clone()), [kind], "{status}");
    }
}

#[test]
fn warnings_and_borders_fail_nothing() {
    let status = json!({"messages": ["XC02 ignored"], "resources": [
        {"id": "cron[c]", "state": "ok", "health": "unhealthy", "warning": "the last job failed"},
        {"id": "svc[s]", "state": "running", "health": "unhealthy"},
        {"id": "kv[k]", "state": "ok", "changed_back": 12},
        {"id": "puppet[end]", "state": "blocked", "border": true}]});
    assert_eq!(Status::from_json(&status).verdict().problems.len(), 3);
    assert_eq!(kinds(status), []);
}

#[test]
fn problem_of_a_newer_agent_fails_only_the_status() {
    let status = json!({"problems": [{"kind": "too-warm", "text": "it is warm", "count": 1}]});
    let verdict = Status::from_json(&status).verdict();
    assert!(verdict.fails(Purpose::Status) && !verdict.fails(Purpose::RollingJob));
}

#[test]
fn reason_says_what_why_since_when_and_its_end() {
    let second = Duration::from_secs;
    let reason = WaitReason::new(WaitCause::Limit, "exec[e]", "waits", second(1), "its next run")
        .ending_at(Some(second(5)))
        .with_detail(Some("a path".to_owned()))
        .with_advice("Raise it")
        .counted_from(second(60));
    assert_eq!(
        reason.to_string(),
        "exec[e] waits: a path (since 1970-01-01 00:01:01 UTC, until its next run at 1970-01-01 \
         00:01:05 UTC). Raise it"
    );
}

#[test]
fn many_waits_of_one_cause_hide_no_other() {
    let reason = |cause, name: usize| WaitReason::new(cause, name, "waits", Duration::ZERO, "then");
    let mut waits: Vec<_> = (0..1_000).map(|name| reason(WaitCause::Order, name)).collect();
    waits.push(reason(WaitCause::Lock, 1_000));

    let verdict = assess(HostFacts { waits, ..HostFacts::default() });
    let subjects: Vec<_> = verdict.waits.iter().map(|reason| reason.subject.as_str()).collect();
    assert_eq!(subjects, ["1000", "0", "1", "2", "3", "4", "995 more"]);
}

#[test]
fn older_agent_keeps_the_words_of_its_waits() {
    let verdict = Status::from_json(&json!({"waits_for": ["exec[e] is running"]})).verdict();
    assert_eq!(verdict.main_wait().unwrap().to_string(), "exec[e] is running");
}

#[test]
fn wait_for_an_operator_fails_only_the_status() {
    let wait = WaitReason::new(WaitCause::Store, "this host", "waits", Duration::ZERO, "you act");
    let judged = |waits| assess(HostFacts { waits, ..HostFacts::default() });
    assert!(!judged(vec![wait.clone()]).fails(Purpose::Status));

    // Even if the list leaves this reason out.
    let mut waits = vec![wait.clone(); 20];
    waits.push(wait.needing_operator());
    let verdict = judged(waits);
    assert_eq!(verdict.main_problem(), Some(Problem::Stuck));
    use Purpose::{DeployStep, DryRun, Join, RollingJob, SingleRun};
    for purpose in [SingleRun, DryRun, DeployStep, RollingJob, Join] {
        assert!(!verdict.fails(purpose), "{purpose:?}");
    }
}
