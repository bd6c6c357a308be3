//! Tests the verdict on a host, and the wording of reasons.

use serde_json::json;

use super::*;
use crate::status::Status;

/// The verdict on a host with these resources.
fn verdict_on(resources: serde_json::Value) -> HostVerdict {
    let status = Status::from_json(&json!({"resources": resources}));
    assess(HostFacts { resources: &status.resources, ..HostFacts::default() })
}

#[test]
fn resource_in_trouble_fails_the_status() {
    let probe = json!({"id": "probe[p]", "state": "running", "health": "unhealthy"});
    for (resource, kind) in [
        (json!({"state": "failed"}), ProblemKind::ResourceFailed),
        (json!({"state": "blocked"}), ProblemKind::ResourceBlocked),
        (probe, ProblemKind::ProbeFailing),
    ] {
        let verdict = verdict_on(json!([resource]));
        let kinds = verdict.failures(Purpose::Status).map(|problem| problem.kind.known());
        assert_eq!(Vec::from_iter(kinds), [Some(kind)], "{resource}");
    }
}

#[test]
fn warnings_and_borders_fail_nothing() {
    let verdict = verdict_on(json!([
        {"id": "cron[c]", "state": "ok", "health": "unhealthy", "warning": "the last job failed"},
        {"id": "svc[s]", "state": "running", "health": "unhealthy"},
        {"id": "kv[k]", "state": "ok", "changed_back": 12},
        {"id": "puppet[end]", "state": "blocked", "border": true}]));
    assert_eq!(verdict.problems.len(), 2);
    assert!(!verdict.fails(Purpose::Status));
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
