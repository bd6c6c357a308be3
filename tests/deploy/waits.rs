//! Provokes each cause of a wait that lasts, and finds its reason in `quorate status --on all`. The
//! tests of locks, drains and trials do the same for their causes.

use std::fs;

use quorate_protocol::verdict::{ProblemKind, WaitCause, WaitReason};
use support::{PROGRAM, Said, wait_with};

use crate::deploy::cluster::{Cluster, put};

const HANG: &str = "shell: /bin/sh, cmd: 'until test -e OUT/go -o ! -d OUT; do sleep 0.2; done'";

fn run(cluster: &Cluster, words: &str) -> Said {
    let mut command = PROGRAM.command();
    Said::run(command.args(words.split(' ')).arg("--prefix").arg(cluster.host("h1").state()))
}

/// Waits until `host` has this cause, and until the overview of all hosts shows its whole reason.
pub(super) fn explains(cluster: &Cluster, host: &str, cause: WaitCause, text: &str) -> WaitReason {
    let is_meant = |reason: &WaitReason| reason.cause == cause && reason.to_string().contains(text);
    let what = format!("{cause:?} with {text:?}");
    let status =
        cluster.agent(host).status_where(&what, |status| status.waits.iter().any(is_meant));
    let reason = status.waits.into_iter().find(is_meant).expect("it was there");
    assert!(reason.since_ms > 0 && !reason.end.is_empty(), "{reason:?}");
    assert!(!(reason.delays && status.converged), "{reason:?}");

    let overview = || run(cluster, "status --on all").all();
    let is_whole = |line: &str| line.contains(&reason.summary()) && line.contains(&reason.end);
    wait_with(
        || format!("{reason} in\n{}", overview()),
        || overview().lines().any(is_whole).then_some(()),
    );
    reason
}

fn deploy(cluster: &Cluster, text: &str) {
    fs::create_dir_all(cluster.path("h2", "")).expect("a folder");
    cluster.write("site.yaml", &format!("language: 3\ngraph: g\n{text}"));
    cluster.deploy(&["--wait", "0", "--confirm", "all"]).says("stored");
}

#[test]
#[ignore = "needs etcd"]
fn each_wait_of_a_resource_has_its_reason() {
    let cluster = Cluster::new();
    deploy(
        &cluster,
        &format!(
            "resources:
  exec:
  - {{name: first, hosts: [h2], meta: {{sema: [disk]}}, {HANG}}}
  - {{name: second, hosts: [h2], meta: {{sema: [disk]}}, {HANG}}}
  - {{name: slow, hosts: [h2], {HANG}}}
  - {{name: again, hosts: [h2], cmd: /bin/false, meta: {{retry: 2, delay: 1h}}}}
  - {{name: guarded, hosts: [h2], cmd: /bin/true, ifcmd: /bin/false}}
  file:
  - {{name: OUT/h2/none/f, hosts: [h2], content: x}}
  - {{name: OUT/h2/rare, hosts: [h2], content: x, meta: {{limit: 0.0001, burst: 1}}}}
  - {{name: OUT/h2/checked, hosts: [h2], content: x, meta: {{noop: true}}}}
  - {{name: OUT/h2/one, hosts: [h2], content: a}}
  noop:
  - {{name: later, hosts: [h2], after: 'exec[slow]'}}
  - {{name: stuck, hosts: [h2], after: 'file[OUT/h2/none/f]'}}
  probe:
  - {{name: up, hosts: [h2], path: OUT/h2/up, timeout: 1h}}
"
        ),
    );
    let explained = |cause, text| explains(&cluster, "h2", cause, text);
    explained(WaitCause::Running, "exec[slow] is running");
    explained(WaitCause::Sema, "is waiting for the `sema` disk");
    explained(WaitCause::Order, "noop[later] is waiting for exec[slow]");
    explained(WaitCause::Trial, "deploy 1 is on trial");
    assert!(explained(WaitCause::Retry, "exec[again] will be retried").until_ms.is_some());
    assert!(!explained(WaitCause::EndlessRetry, "none/f] will be retried").delays);
    explained(WaitCause::Blocked, "noop[stuck] waits for file[");
    explained(WaitCause::Condition, "exec[guarded] is skipped because of `ifcmd`");
    explained(WaitCause::Noop, "checked] is only checked");

    // Only the host's operators get the details of a probe.
    let probe = explained(WaitCause::Probe, "probe[up] has not passed yet: waiting for");
    let shown = || cluster.ask(&["status"]).out;
    wait_with(shown, || {
        shown().contains("not ready yet: probe[up] has not passed yet (since").then_some(())
    });
    assert!(!shown().contains(&probe.detail.expect("a detail")));

    // The first event takes the only token.
    wait_with(
        || "a delayed repair".to_owned(),
        || {
            fs::write(cluster.path("h2", "rare"), "edited").expect("a file");
            let waits = cluster.agent("h2").status().waits;
            waits.iter().any(|reason| reason.cause == WaitCause::Limit).then_some(())
        },
    );
    assert!(explained(WaitCause::Limit, "is delayed by its `limit`").until_ms.is_some());
    fs::write(cluster.path("h2", "../go"), "").expect("a file");
}

fn rules(value: &str, hosts: &str) -> String {
    let rule = |name: &str, terms: &str| {
        format!(
            "- {{rule: {name}, hosts: [h1], kind: value, final: false, {terms} \
             gather: {{kind: file, name: {name}, path: OUT/h2/{name}, \
             content: '{{{{ exports | map(attribute=\"fields.any\") | join }}}}'}}}}\n"
        )
    };
    format!(
        "resources:
  value: [{{name: v, hosts: [{hosts}], any: {value}, export: {{lifetime: 10s}}}}]
  file: [{{name: '@@{{{{ me.host }}}}', hosts: [{hosts}], content: x}}]
  noop: [{{name: after, hosts: [h1]}}]
collect:
{}{}{}- {{rule: frozen, hosts: [h1], kind: file, where: {{name: h2}}, into: OUT/h2/, gone: freeze}}
- {{rule: forgetful, gone: forget, hosts: [h1], kind: file, where: {{name: h3}}, into: OUT/h2/}}
",
        rule("slow", "wait: {quiet: 10m},"),
        rule("guarded", "expect: {min: 2},"),
        rule("many", "expect: {min: 9, block: true}, before: 'noop[after]',"),
    )
}

#[test]
#[ignore = "needs etcd"]
fn each_wait_of_a_rule_has_its_reason() {
    let mut cluster = Cluster::new();
    let explained = |cause, text| explains(&cluster, "h1", cause, text);
    deploy(&cluster, &rules("a", "h2, h3"));
    explained(WaitCause::FirstResult, "noop[after] is waiting until rule `many` has 9 exports");
    cluster.gets("h2", "guarded", "aa");
    cluster.gets("h2", "h2", "x");
    cluster.gets("h2", "h3", "x");

    // A deploy to the collecting host would end its `wait`.
    deploy_to_exporters(&cluster, &rules("b", "h2, h3"));
    cluster.gets("h2", "guarded", "bb");
    assert!(explained(WaitCause::RuleWait, "rule `slow` delays a change").until_ms.is_some());
    let explanation = run(&cluster, "collect explain");
    assert!(!explanation.out.contains("conflict"), "{explanation:?}");

    cluster.kill("h2");
    cluster.kill("h3");
    explains(&cluster, "h1", WaitCause::Guard, "rule `guarded` keeps the entries of h2 and h3");
    run(&cluster, "status").says("`quorate collect accept guarded` would leave the list empty");

    cluster.start(&["h2", "h3"]);
    deploy_to_exporters(&cluster, &rules("b", "h1"));
    explains(&cluster, "h1", WaitCause::Freeze, "rule `frozen` keeps file[h2]");
    explains(&cluster, "h1", WaitCause::Forget, "file[h3] is no longer managed");
}

fn deploy_to_exporters(cluster: &Cluster, text: &str) {
    cluster.write("site.yaml", &format!("language: 3\ngraph: g\n{text}"));
    cluster.deploy(&["--on", "h2,h3", "--wait", "0", "--confirm", "all"]).says("stored");
}

#[test]
#[ignore = "needs etcd"]
fn waits_for_operators_and_other_hosts_have_their_reasons() {
    let mut cluster = Cluster::new();
    let site = |more: &str| {
        format!(
            "resources:\n  file: [{{name: '@@f', hosts: [h3], content: x}}]\n{more}\n\
             collect: [{{rule: r, hosts: [h2], kind: file, into: OUT/h2/}}]"
        )
    };
    deploy(&cluster, &site(""));
    cluster.gets("h2", "f", "x");
    cluster.all_converge();

    run(&cluster, "pause 1h --on h2 -m disks").exits(0);
    assert!(!explains(&cluster, "h2", WaitCause::Pause, ": disks").delays);
    run(&cluster, "resume --on h2").exits(0);

    // The first step never ends, and its command is killed.
    let hanging = site(&format!("  exec: [{{name: e, {HANG}}}]"));
    cluster.write("site.yaml", &format!("language: 3\ngraph: g\n{hanging}"));
    let directory = cluster.directory();
    let mut rollout = cluster.command(&["--steps", "1,all", directory.to_str().expect("text")]);
    let rollout = support::process::Process::start(rollout.stdout(std::process::Stdio::null()));
    explains(&cluster, "h2", WaitCause::Rollout, "deploy 2 is at step 1 of");
    drop(rollout);
    fs::write(cluster.path("h2", "../go"), "").expect("a file");

    cluster.stop("h3");
    explains(&cluster, "h2", WaitCause::OfflineHost, "the exports of h3 are still applied");
    run(&cluster, "exports list").says("live (its host is offline)");
}

#[test]
#[ignore = "needs etcd"]
fn held_undo_and_unusable_export_have_their_reasons() {
    let mut cluster = Cluster::new();
    let site = |more: &str| {
        format!(
            "gone: remove\nresources:\n  file: [{{name: '@@f', hosts: [h3], content: x}}]\n{more}\n\
             collect: [{{rule: r, hosts: [h2], kind: file, into: OUT/h2/}}]"
        )
    };
    let failing = "  exec: [{name: never, hosts: [h2], cmd: /bin/false, undocmd: /bin/true}]";
    deploy(&cluster, &site(failing));
    cluster.gets("h2", "f", "x");
    cluster.until("the command fails", |states| states["h2"] == "failed");

    deploy(&cluster, &site(""));
    explains(&cluster, "h2", WaitCause::Undo, "1 undo cannot go on without an operator");

    // A running exporter would repair its record.
    cluster.stop("h3");
    let damaged = vec![("/quorate/1/x/default/file/h3/f".to_owned(), b"damaged".to_vec())];
    cluster.with_store(|store| async move { put(&store, damaged).await });
    explains(&cluster, "h2", WaitCause::UnusableExport, "rule `r` keeps");
}

#[test]
#[ignore = "needs etcd"]
fn loop_of_repairs_has_its_reason() {
    let cluster = Cluster::new();
    deploy(
        &cluster,
        "resources:
  file: [{name: OUT/h2/conf, hosts: [h2], content: x, notify: 'exec[rewrite]'}]
  exec:
  - {name: rewrite, hosts: [h2], refreshonly: true, shell: /bin/sh, cmd: 'echo y > OUT/h2/conf'}
",
    );
    explains(&cluster, "h2", WaitCause::Loop, "conf] is in a loop");
    assert_eq!(super::verdicts::status_code(&cluster, "h2", ProblemKind::OperatorNeeded), 1);
}
