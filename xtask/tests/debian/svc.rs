//! Tests the kinds `svc` and `cron` against a real systemd.

use crate::debian::support::Nodes;

const UNITS: &str = "/etc/systemd/system";

/// A service that counts its reloads. A reload fails if the configuration has the word `wrong`.
const APP: &str = "ExecStart=/bin/sleep infinity\n\
    ExecReload=/bin/sh -c 'echo >>/run/reloads; ! grep -r wrong /etc/app'";

fn graph(resources: &str) -> String {
    format!("graph: site\nresources:\n{resources}\n")
}

/// A graph with the service `app`, five files of it with this content, and `more` resources.
fn app(content: &str, more: &str) -> String {
    let file = |number| format!("  - {{name: /etc/app/{number}, content: {content}}}\n");
    let files: String = (1..=5).map(file).collect();
    graph(&format!(
        "  svc: [{{name: app, state: running, startup: enabled}}]\n  file:\n{files}{more}"
    ))
}

fn add_service(node: &Nodes, name: &str, settings: &str) {
    let text = format!("[Service]\n{settings}\n[Install]\nWantedBy=multi-user.target\n");
    node.write(&format!("{UNITS}/{name}.service"), &text);
}

/// Applies a graph once, checks that the log has each of these texts once, and returns the log.
#[track_caller]
fn run(node: &Nodes, flags: &str, graph: &str, texts: &[&str]) -> String {
    let log = node.run_once(flags, graph).output;
    for text in texts {
        assert_eq!(log.matches(text).count(), 1, "{text}\n{log}");
    }
    log
}

/// Applies a graph, and waits for a second without work. A resource that loops would never end.
fn run_until_quiet(node: &Nodes, graph: &str) -> String {
    node.write("/root/once.yaml", graph);
    let run = "quorate run --prefix /var/lib/quorate-once --converged-timeout 1";
    node.try_sh(&format!("{run} yaml /root/once.yaml")).output
}

/// The number of reloads of `app` since the last call.
fn reloads(node: &Nodes) -> String {
    node.sh("touch /run/reloads; wc -l </run/reloads; rm /run/reloads")
}

#[test]
#[ignore = "needs a container engine"]
fn engine_svc_refreshes_and_repairs_a_service() {
    let node = Nodes::one();
    add_service(&node, "app", APP);
    node.sh("mkdir /etc/app");
    run(&node, "--noop", &app("first", ""), &["svc[app]: would change: ", "enabled, started"]);
    run(&node, "", &app("first", ""), &["enabled, started"]);
    five_files_give_one_refresh(&node);
    refresh_survives_a_failure_and_a_kill(&node);
    wrong_configuration_fails_one_reload(&node);
    both_drop_ins_are_loaded(&node);
    killed_service_runs_again_also_after_reexec(&node);
}

fn five_files_give_one_refresh(node: &Nodes) {
    run(node, "--noop", &app("second", ""), &[]);
    assert_eq!(reloads(node), "0");
    run(node, "", &app("second", ""), &["svc[app]: reloaded"]);
    assert_eq!(reloads(node), "1");
}

fn refresh_survives_a_failure_and_a_kill(node: &Nodes) {
    let between = |cmd: &str| {
        format!(
            "  exec: [{{name: x, cmd: '{cmd}', shell: /bin/sh}}]\nedges:\n\
             - {{from: {{kind: file, name: /etc/app/1}}, to: {{kind: exec, name: x}}}}\n\
             - {{from: {{kind: exec, name: x}}, to: {{kind: svc, name: app}}}}"
        )
    };
    for (content, cmd) in [("third", "false"), ("fourth", "kill -9 $PPID")] {
        let log = run(node, "", &app(content, &between(cmd)), &[]);
        assert!(!log.contains("reloaded"), "{log}");
        run(node, "", &app(content, ""), &["svc[app]: reloaded"]);
    }
    run(node, "", &app("fourth", ""), &[]);
    assert_eq!(reloads(node), "2");
}

fn wrong_configuration_fails_one_reload(node: &Nodes) {
    let process = node.sh("systemctl show --property MainPID app");
    let log = run_until_quiet(node, &app("wrong", ""));
    assert!(log.contains("app.service could not reload its configuration"), "{log}");
    assert_eq!(reloads(node), "1");
    assert_eq!(node.sh("systemctl show --property MainPID app"), process);
}

fn both_drop_ins_are_loaded(node: &Nodes) {
    node.sh(&format!("mkdir {UNITS}/app.service.d"));
    for name in ["A", "B"] {
        let content = format!(r#""[Service]\nEnvironment=DROP_{name}=1\n""#);
        let file = format!("  - {{name: {UNITS}/app.service.d/{name}.conf, content: {content}}}");
        run(node, "", &app("fifth", &file), &["svc[app]: unit file loaded, restarted"]);
    }
    let variables =
        "grep -zc ^DROP_ /proc/$(systemctl show --property MainPID --value app)/environ";
    assert_eq!(node.sh(variables), "2");
}

fn killed_service_runs_again_also_after_reexec(node: &Nodes) {
    node.sh("systemctl stop app");
    node.serve(&app("fifth", ""));
    let starts = |count: u32| {
        node.until(&format!(
            "test $(journalctl -u quorate | grep -cF 'svc[app]: started') = {count}"
        ))
    };
    starts(1);
    node.sh("systemctl reset-failed app; systemctl kill --signal KILL app");
    starts(2);
    node.sh("systemctl daemon-reexec; systemctl kill --signal KILL app");
    starts(3);
    node.sh(&format!("rm {UNITS}/multi-user.target.wants/app.service"));
    node.until("systemctl is-enabled app");
}

#[test]
#[ignore = "needs a container engine"]
fn engine_svc_reports_errors_and_cron_runs_jobs() {
    let node = Nodes::one();
    unusable_services_fail_with_the_reason(&node);
    cron_runs_a_job_and_removes_it(&node);
    session_service_starts(&node);
    no_root_and_no_systemd_give_one_sentence(&node);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_crash_loop_and_failed_job_are_reported() {
    Nodes::one().sh(include_str!("crashes.sh"));
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_retry_waits_for_room_and_for_the_start_limit() {
    Nodes::one().sh(include_str!("retries.sh"));
}

fn unusable_services_fail_with_the_reason(node: &Nodes) {
    add_service(node, "exits", "ExecStart=/bin/sh -c 'echo >>/run/starts; exit 3'");
    add_service(node, "loops", "ExecStart=/bin/false\nRestart=always");
    add_service(node, "skipped", "ExecStart=/bin/true\n[Unit]\nConditionPathExists=/missing");
    // The link can look newer than the reload of `mask`. The agent would then reload systemd, and
    // that gives each failed service another try.
    node.sh("systemctl mask masked; systemctl daemon-reload");
    let services = graph(
        "  svc:\n  - {name: exits, state: running}\n  - {name: loops, state: running}\n  \
         - {name: skipped, state: running}\n  - {name: masked, startup: enabled}",
    );
    let log = run_until_quiet(node, &services);
    for text in [
        "exits.service exited with 3 after",
        "loops.service exited with 1 after",
        "skipped.service did not start, because one of its conditions is false",
        "masked.service is masked; run `systemctl unmask masked.service` if it should run",
    ] {
        assert!(log.contains(text), "{text}\n{log}");
    }
    assert_eq!(node.sh("wc -l </run/starts"), "1", "{log}");
}

fn cron_runs_a_job_and_removes_it(node: &Nodes) {
    let jobs = graph(
        r#"  cron:
  - name: job
    time: "*:*:*"
    accuracysec: 1ms
    user: nobody
    cmd: |
      word='100% "a\b"'
      printf '%s %s' "${word}" $(id -un) >/tmp/job
  - {name: late, time: "02:00 No/Zone", cmd: "true"}
  - {name: quorate, time: daily, cmd: "true"}"#,
    );
    let log = run(node, "", &jobs, &["cron[job]: service written, timer written"]);
    assert!(log.contains("systemd cannot read `time: 02:00 No/Zone`"), "{log}");
    assert!(log.contains("quorate.service already exists"), "{log}");
    node.until(r#"grep -Fx '100% "a\b" nobody' /tmp/job && systemctl is-enabled job.timer"#);
    assert!(!run(node, "", &jobs, &[]).contains("cron[job]"));
    run(node, "", &graph("  cron: [{name: job, state: absent}]"), &["timer removed"]);
    let left = format!("find {UNITS} -name 'job.*' -o -name 'late.*' -o -name quorate.timer");
    assert_eq!(node.sh(&format!("{left}; systemctl is-active job.timer || true")), "inactive");
}

fn session_service_starts(node: &Nodes) {
    let unit = "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/touch /run/own\n";
    node.write("/etc/systemd/user/own.service", unit);
    node.sh("mkdir -p /run/user/0; systemd-run -q -p Type=notify -E XDG_RUNTIME_DIR=/run/user/0 \
             -E HOME=/root /usr/lib/systemd/systemd --user");
    let own = graph("  svc: [{name: own, state: running, session: true}]");
    run(node, "", &own, &["svc[own]: started"]);
    node.sh("test -e /run/own");
}

fn no_root_and_no_systemd_give_one_sentence(node: &Nodes) {
    let resources = "  svc: [{name: exits, state: running}]\n  \
        cron: [{name: job, time: daily, cmd: 'true'}]\n  print: [{name: other, msg: it runs}]";
    node.write("/srv/site.yaml", &graph(resources));
    let agent = "quorate run --tmp-prefix --converged-timeout 0 yaml /srv/site.yaml";
    for (script, sentence) in [
        (format!("cd /; setpriv --reuid 65534 {agent}"), "run the agent as root"),
        (
            format!("unshare --mount sh -c 'mount -t tmpfs none /run/systemd; {agent}'"),
            "this host does not run systemd",
        ),
    ] {
        let log = node.try_sh(&script).output;
        for id in ["svc[exits] failed", "cron[job] failed"] {
            assert!(log.lines().any(|line| line.contains(id) && line.contains(sentence)), "{log}");
        }
        assert!(log.contains("it runs"), "{log}");
    }
}
