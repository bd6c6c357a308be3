//! Provokes each problem of a host, and compares `status`, `apply`, `run` and a step of a deploy
//! with the table in [`ProblemKind::fails`].

use std::fs;

use quorate_protocol::verdict::{ProblemKind, Purpose};
use support::{PROGRAM, Said, Site, Status};

use crate::deploy::cluster::Cluster;

const HEAD: &str = "language: 3\ngraph: g\ngone: remove\n";
/// The check of a deploy cannot know this value, so only the host finds the mistakes that use it.
const OUTPUT: &str = "output: [{name: word, cmd: echo word}]";

/// A site with one problem. `earlier` runs before it.
struct Provocation {
    kind: ProblemKind,
    earlier: Option<String>,
    site: String,
}

fn provocations() -> Vec<Provocation> {
    let of = |kind, site: &str| Provocation { kind, earlier: None, site: format!("{HEAD}{site}") };
    let gathering = |rule: &str, content: &str| {
        format!(
            "resources: {{{OUTPUT}, \
             value: [{{name: v, any: '{{{{ outputs.word }}}}', export: true}}]}}\n\
             collect: [{{rule: r, kind: value, {rule} gather: {{kind: file, name: list, \
             path: OUT/list, content: '{content}'}}}}]"
        )
    };

    vec![
        of(ProblemKind::ResourceFailed, "resources: {exec: [{name: e, cmd: /bin/false}]}"),
        of(
            ProblemKind::ResourceBlocked,
            "resources: {exec: [{name: e, cmd: /bin/false}], noop: [{name: n, after: 'exec[e]'}]}",
        ),
        of(
            ProblemKind::TemplateFailed,
            &gathering("", "{% for e in exports %}{{ e.fields.any | from_json }}{% endfor %}"),
        ),
        of(ProblemKind::ExpectationMissed, &gathering("expect: {min: 2},", "x")),
        of(
            ProblemKind::ExportRejected,
            &format!(
                "resources: {{{OUTPUT}, \
                 file: [{{name: '@@f', content: '{{{{ outputs.word }}}}'}}]}}\n\
                 collect: [{{rule: r, kind: file, into: OUT/, \
                 set: {{mode: '{{{{ fields.content }}}}'}}}}]"
            ),
        ),
        of(
            ProblemKind::Unpublished,
            &format!(
                "resources: {{{OUTPUT}, value: [{{name: v, any: '{{{{ outputs.word }}}}', \
                 export: {{seal: [any], to: [nobody]}}}}]}}"
            ),
        ),
        Provocation {
            kind: ProblemKind::UndoHeld,
            earlier: Some(format!(
                "{HEAD}resources: {{exec: [{{name: never, cmd: /bin/false, undocmd: /bin/true}}]}}"
            )),
            site: format!("{HEAD}resources: {{noop: [{{name: n}}]}}"),
        },
    ]
}

fn has(status: &Status, kind: ProblemKind) -> bool {
    status.verdict().problems.iter().any(|problem| problem.kind == kind)
}

fn code(kind: ProblemKind, purpose: Purpose, if_failed: i32) -> i32 {
    if kind.fails(purpose) { if_failed } else { 0 }
}

/// Runs a command on each version of the site, and returns the result for the last one.
fn on_each_version(case: &Provocation, words: &[&str]) -> Said {
    let site = Site::new();
    let run = |text: &str| {
        site.write("site.yaml", &text.replace("OUT", "DIR"));
        let mut command = PROGRAM.command();
        command.args(words).arg(site.path("site.yaml")).arg("--prefix").arg(site.state());
        Said::run(&mut command)
    };
    if let Some(earlier) = &case.earlier {
        run(earlier);
    }
    run(&case.site)
}

#[test]
fn single_runs_fail_as_the_table_says() {
    for case in provocations() {
        let wanted = code(case.kind, Purpose::SingleRun, 5);
        let run = on_each_version(&case, &["run", "--converged-timeout", "0", "yaml"]);
        assert_eq!(run.code, wanted, "{:?}: {run:?}", case.kind);
        assert_eq!(run.err.contains("converged, but"), wanted != 0, "{:?}: {run:?}", case.kind);

        let apply = on_each_version(&case, &["apply", "--local", "--alone"]);
        assert_eq!(apply.code, wanted, "{:?}: {apply:?}", case.kind);
    }
}

#[test]
fn dry_run_does_not_miss_the_exports_that_it_withholds() {
    let mut cases = provocations().into_iter();
    let case = cases.find(|case| case.kind == ProblemKind::ExpectationMissed).expect("a case");
    on_each_version(&case, &["apply", "--local", "--alone", "--dry-run"]).exits(0);
}

fn one_host() -> Cluster {
    let mut cluster = Cluster::of(&["h1"]);
    cluster.start(&["h1"]);
    cluster.all_converge();
    fs::create_dir_all(cluster.path("h1", "")).expect("a folder");
    cluster
}

/// Waits until the host has this problem, and returns the exit code of `quorate status` there.
pub(super) fn status_code(cluster: &Cluster, host: &str, kind: ProblemKind) -> i32 {
    cluster.agent(host).status_where(&format!("{kind:?}"), |status| has(status, kind));
    let mut command = PROGRAM.command();
    Said::run(command.args(["status", "--prefix"]).arg(cluster.host(host).state())).code
}

#[test]
#[ignore = "needs etcd"]
fn status_and_steps_fail_as_the_table_says() {
    let cluster = one_host();
    for case in provocations() {
        if let Some(earlier) = &case.earlier {
            cluster.write("site.yaml", earlier);
            cluster.deploy(&["--confirm", "all"]).says("stored");
        }
        cluster.write("site.yaml", &case.site);
        let deploy = cluster.deploy(&["--json", "--confirm", "all"]);
        let has_failed = deploy.json()["hosts"][0]["state"] == "failed";
        assert_eq!(has_failed, case.kind.fails(Purpose::DeployStep), "{:?}: {deploy:?}", case.kind);
        let status = status_code(&cluster, "h1", case.kind);
        assert_eq!(status, code(case.kind, Purpose::Status, 1), "{:?}", case.kind);
    }
}

#[test]
#[ignore = "needs etcd"]
fn deploy_names_each_rule_that_lacks_its_result() {
    let cluster = one_host();
    let rule = |name: &str| {
        format!(
            "- {{rule: {name}, kind: value, expect: {{min: 2}}, \
             gather: {{kind: file, name: {name}, path: OUT/{name}, content: x}}}}\n"
        )
    };
    let export = "resources: {value: [{name: v, any: x, export: true}]}";
    cluster.write("site.yaml", &format!("{HEAD}{export}\ncollect:\n{}{}", rule("a"), rule("b")));

    let deploy = cluster.deploy(&[]).exits(0);
    deploy.says("rule `a` expects at least 2 exports").says("rule `b` expects at least 2 exports");
    assert_eq!(cluster.deploy(&["--json"]).json()["rules"][1]["host"], "h1");
}

#[test]
#[ignore = "needs etcd"]
fn host_that_cannot_store_a_deploy_is_not_well() {
    let cluster = one_host();
    // A file in place of the folder fails each write, as a full disk does.
    let folder = cluster.host("h1").state().join("deploy");
    drop(fs::remove_dir_all(&folder));
    fs::write(&folder, "").expect("a file");
    cluster.write("site.yaml", &format!("{HEAD}resources: {{noop: [{{name: n}}]}}"));
    cluster.deploy(&["--wait", "0"]).says("stored");
    assert_eq!(status_code(&cluster, "h1", ProblemKind::OperatorNeeded), 1);

    fs::remove_file(&folder).expect("a file");
    cluster
        .agent("h1")
        .until(|status| status.converged && !status.verdict().fails(Purpose::Status));
}

#[test]
fn run_fails_if_its_newest_graph_file_is_rejected() {
    let site = Site::new();
    let command = "echo [ > DIR/site.yaml; until test -e DIR/seen; do sleep 0.05; done";
    site.write(
        "site.yaml",
        &format!("graph: g\nresources: {{exec: [{{name: e, shell: /bin/sh, cmd: '{command}'}}]}}"),
    );
    let mut agent = site.agent(&["--converged-timeout", "0", "yaml", "DIR/site.yaml"]);
    agent.until(|status| has(status, ProblemKind::GraphRejected));
    site.ask(&["status"]).exits(code(ProblemKind::GraphRejected, Purpose::Status, 1));

    site.write("seen", "");
    assert_eq!(agent.exit_code(), code(ProblemKind::GraphRejected, Purpose::SingleRun, 5));
}

#[test]
fn run_fails_if_a_part_of_its_site_is_outdated() {
    let site = Site::new();
    fs::create_dir_all(site.path("roles/a")).expect("a folder");
    site.write("in", "x");
    site.write("roles/a/role.mcl", "import \"os\"\nnoop os.readfile(\"DIR/in\") {}");
    let command = "rm DIR/in; until test -e DIR/seen; do sleep 0.05; done";
    let exec = format!("{{name: e, shell: /bin/sh, cmd: '{command}'}}");
    site.write("site.yaml", &format!("{HEAD}roles: [a]\nresources: {{exec: [{exec}]}}"));
    let mut agent = site.agent(&["--converged-timeout", "0", "yaml", "DIR/site.yaml"]);
    agent.until(|status| has(status, ProblemKind::SiteOutdated));
    site.ask(&["status"]).exits(code(ProblemKind::SiteOutdated, Purpose::Status, 1));

    site.write("seen", "");
    assert_eq!(agent.exit_code(), code(ProblemKind::SiteOutdated, Purpose::SingleRun, 5));
}

#[test]
fn failing_probe_is_reported_before_its_timeout() {
    let site = Site::new();
    let probe = "{name: p, path: DIR/up, every: 100ms, fall: 1, timeout: 10m}";
    site.write("site.yaml", &format!("{HEAD}resources: {{probe: [{probe}]}}"));
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);

    agent.until(|status| {
        has(status, ProblemKind::ProbeFailing)
            && status.waits.iter().any(|wait| wait.detail.is_some())
    });
    let status = site.ask(&["status"]).exits(code(ProblemKind::ProbeFailing, Purpose::Status, 1));
    status.says("probe[p] has not passed yet: waiting for ").says("no such file");
}

#[test]
fn flapping_probe_is_a_warning_while_it_is_healthy() {
    let site = Site::new();
    site.write("up", "");
    let probe = "{name: p, path: DIR/up, every: 100ms, fall: 1, rise: 1}";
    site.write("site.yaml", &format!("{HEAD}resources: {{probe: [{probe}]}}"));
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);

    for _ in 0..3 {
        agent.until(|status| status.converged && !has(status, ProblemKind::ResourceFailed));
        fs::remove_file(site.path("up")).expect("a file");
        agent.until(|status| has(status, ProblemKind::ResourceFailed));
        site.write("up", "");
    }
    agent.until(|status| !has(status, ProblemKind::ResourceFailed));
    let status =
        site.ask(&["status"]).exits(code(ProblemKind::ResourceWarning, Purpose::Status, 1));
    status.says("probe[p] has become unhealthy 3 times");
}
