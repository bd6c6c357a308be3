//! Tests `export.while` and the drain before a restart. h1 collects from h2 and h3, and its reload
//! copies the list to `loaded`. A backend is healthy while it has the file `ok`. Its restart adds
//! the loaded list to its file `restarts`.

use std::fs;

use quorate_agent::api::socket;
use quorate_exchange::questions::{DrainQuery, Query};
use quorate_protocol::verdict::WaitCause;
use support::{Said, quorate, wait_for};

use crate::deploy::cluster::Cluster;
use crate::deploy::waits::explains;

const SITE: &str = "\
language: 3
graph: g
resources:
  file: [{name: 'OUT/{{ me.host }}/conf', hosts: [h2, h3], content: one, notify: 'exec[restart]'}]
  exec:
  - {name: restart, hosts: [h2, h3], refreshonly: true, shell: /bin/sh, meta: {sema: [one]},
     cmd: 'cd OUT/{{ me.host }} && echo $(cat ../h1/loaded) >>restarts && sh hook'}
  - {name: reload, hosts: [h1], refreshonly: true, shell: /bin/sh,
     cmd: 'cd OUT/h1 && sh hook && cp list new && mv new loaded'}
  probe:
  - {name: health, hosts: [h2, h3], path: 'OUT/{{ me.host }}/ok', every: 200ms, fall: 1,
     after: 'exec[restart]'}
  value:
  - {name: backend, hosts: [h2, h3], any: '',
     export: {while: 'probe[health]', service: 'exec[restart]', drain: 10m, linger: 0s}}
collect:
- {rule: pool, hosts: [h1], kind: value, where: {name: backend}, notify: 'exec[reload]',
   gather: {kind: file, name: list, path: OUT/h1/list,
            content: '{% for e in exports %}{{ e.host }}{{ e.fields.any }};{% endfor %}'}}
";
const HANG: &str = "while test -s hook; do sleep 0.1; done";

fn farm(site: &str) -> Cluster {
    let cluster = Cluster::new();
    for host in ["h1", "h2", "h3"] {
        fs::create_dir_all(cluster.path(host, "")).expect("a folder");
        for (name, text) in [("hook", ""), ("ok", ""), ("conf", "one"), ("restarts", "")] {
            put(&cluster, host, name, text);
        }
    }
    cluster.write("site.yaml", site);
    cluster.deploy(&[]).exits(0);
    loads(&cluster, "h2;h3;");
    cluster
}

fn put(cluster: &Cluster, host: &str, name: &str, text: &str) {
    // One rename is one drift. The agent could repair a file between truncation and write.
    fs::write(cluster.path(host, "draft"), text).expect("a file");
    fs::rename(cluster.path(host, "draft"), cluster.path(host, name)).expect("a file");
}

fn break_service(cluster: &Cluster, host: &str) {
    fs::remove_file(cluster.path(host, "ok")).expect("it was healthy");
}

fn loads(cluster: &Cluster, list: &str) {
    cluster.gets("h1", "loaded", list);
}

fn on(cluster: &Cluster, host: &str, words: &[&str]) -> Said {
    quorate(&[words, &["--prefix", cluster.host(host).state().to_str().expect("text")]].concat())
}

fn h2_shows(cluster: &Cluster, command: &str, text: &str) {
    let output = || on(cluster, "h2", &[command]).all();
    support::wait_with(
        || format!("{text:?} in {}", output()),
        || output().contains(text).then_some(()),
    );
}

#[test]
#[ignore = "needs etcd"]
fn export_follows_its_probe_across_restarts_of_the_agent() {
    let mut cluster = farm(SITE);
    put(&cluster, "h1", "hook", "echo $(cat list) >>history");
    cluster.kill("h2");
    cluster.start(&["h2"]);
    cluster.agent("h2").until(|status| status.converged && status.exports == 1);

    break_service(&cluster, "h2");
    loads(&cluster, "h3;");
    explains(&cluster, "h2", WaitCause::Export, "is withdrawn: probe[health] is unhealthy");
    cluster.kill("h2");
    cluster.start(&["h2"]);
    h2_shows(&cluster, "status", "probe[health]");
    assert_eq!(cluster.agent("h2").status().exports, 0);
    put(&cluster, "h2", "ok", "");
    loads(&cluster, "h2;h3;");
    assert_eq!(cluster.file("h1", "history").unwrap(), "h3;\nh2;h3;\n");
}

#[test]
#[ignore = "needs etcd"]
fn unhealthy_host_gathers_without_its_own_export() {
    let own = "- {rule: own, hosts: [h2], kind: value, where: {name: backend}, \
               gather: {kind: file, name: own, path: OUT/h2/list, \
               content: '{% for e in exports %}{{ e.host }};{% endfor %}'}}\n";
    let cluster = farm(&format!("{SITE}{own}"));
    cluster.gets("h2", "list", "h2;h3;");
    put(&cluster, "h2", "hook", "cp list seen");
    put(&cluster, "h2", "conf", "drift");
    cluster.gets("h2", "seen", "h3;");
    cluster.gets("h2", "list", "h2;h3;");
    cluster.all_converge();

    break_service(&cluster, "h2");
    cluster.gets("h2", "list", "h3;");
    break_service(&cluster, "h3");
    cluster.gets("h2", "list", "");
    cluster.agent("h2").until(|status| status.converged);
}

#[test]
#[ignore = "needs etcd"]
fn restart_waits_for_the_reload_even_across_a_kill() {
    let other = "file: [{name: OUT/h2/other, hosts: [h2], content: x, meta: {sema: [one]}}, ";
    let mut cluster = farm(&SITE.replace("file: [", other));
    put(&cluster, "h1", "hook", HANG);
    put(&cluster, "h2", "hook", "rm ok");
    put(&cluster, "h2", "conf", "drift");
    let waiting = "exec[restart] is waiting for h1 to drop value[backend]";
    assert!(explains(&cluster, "h2", WaitCause::Drain, waiting).until_ms.is_some());
    put(&cluster, "h2", "other", "drift");
    cluster.gets("h2", "other", "x");
    cluster.kill("h2");
    cluster.start(&["h2"]);
    h2_shows(&cluster, "status", waiting);

    put(&cluster, "h1", "hook", "");
    cluster.gets("h2", "restarts", "h3;\n");
    h2_shows(&cluster, "events", "drained value[backend] for exec[restart]: dropped by h1");
    h2_shows(&cluster, "status", "probe[health] has not passed yet");
    assert_eq!(cluster.agent("h2").status().exports, 0);
    put(&cluster, "h2", "ok", "");
    loads(&cluster, "h2;h3;");
}

#[test]
#[ignore = "needs etcd"]
fn drain_ignores_rules_that_do_not_select_its_export() {
    let database = "  value:\n  - {name: db, hosts: [h1], any: old, export: true}\n";
    let rule = "- {rule: db, hosts: [h2, h3], kind: value, where: {name: db}, \
                notify: 'exec[restart]', gather: {kind: file, name: db, \
                path: 'OUT/{{ me.host }}/db', content: '{{ exports[0].fields.any }}'}, \
                expect: {min: 1, block: true}}\n";
    let site = SITE.replace("  value:\n", database) + rule;
    let cluster = farm(&site);
    cluster.all_converge();
    put(&cluster, "h2", "restarts", "");

    // Each backend's own rule waits for its restart, which waits for the drain.
    cluster.write("site.yaml", &site.replace("any: old", "any: new"));
    let said = cluster.deploy(&[]).exits(0);
    assert!(!said.all().contains("could not drain"), "{}", said.all());
    cluster.gets("h2", "db", "new");
    cluster.all_converge();
    let restarts = cluster.file("h2", "restarts").unwrap();
    assert!(!restarts.is_empty() && !restarts.contains("h2"), "{restarts}");
    let events = on(&cluster, "h2", &["events"]).all();
    assert!(events.contains("dropped by h1\n"), "{events}");
}

#[test]
#[ignore = "needs etcd"]
fn restart_is_blocked_at_the_time_limit_and_goes_on_later() {
    let cluster = farm(&SITE.replace("10m", "2s"));
    put(&cluster, "h1", "hook", HANG);
    put(&cluster, "h2", "conf", "drift");
    explains(&cluster, "h2", WaitCause::Lock, "its drain has failed: no answer from h1");
    cluster.agent("h2").until(|status| status.exports == 1);
    assert_eq!(cluster.file("h2", "restarts").unwrap(), "");

    put(&cluster, "h1", "hook", "");
    cluster.gets("h2", "restarts", "h3;\n");
}

#[test]
#[ignore = "needs etcd"]
fn drain_passes_the_guard_while_another_entry_is_left() {
    let site = SITE.replace("name: restart,", "name: restart, min_up: 0,");
    let cluster = farm(&site.replace("rule: pool,", "rule: pool, expect: {min: 2},"));
    on(&cluster, "h2", &["pause", "1h", "--drain"]).exits(0);
    assert_eq!(cluster.file("h1", "loaded").unwrap(), "h3;");
    on(&cluster, "h3", &["pause", "1h", "--drain"]).exits(1).says("kept by `expect` on h1");
    loads(&cluster, "h3;");
}

#[test]
#[ignore = "needs etcd"]
fn paused_balancer_blocks_a_release_until_it_is_resumed() {
    let cluster = farm(SITE);
    on(&cluster, "h1", &["pause", "1h"]).exits(0);
    cluster.write("site.yaml", &SITE.replace("content: one", "content: two"));
    let steps = ["--on", "h2,h3", "--steps", "1,all", "--wait", "10m"];
    cluster
        .deploy(&steps)
        .exits(6)
        .says("`quorate resume --on h1`")
        .says("nothing was rolled back");
    assert_eq!(cluster.file("h2", "restarts").unwrap(), "");

    on(&cluster, "h1", &["resume"]).exits(0);
    cluster.gets("h2", "restarts", "h3;\n");
    cluster.deploy(&steps).exits(0);
    cluster.gets("h3", "restarts", "h2;\n");
}

#[test]
#[ignore = "needs etcd"]
fn undo_waits_for_the_other_host_unless_both_lose_the_service() {
    let undo = "name: restart, undocmd: 'rm -f OUT/{{ me.host }}/ok',";
    let site = SITE.replace("name: restart,", undo);
    let cluster = farm(&site);
    cluster.write("site.yaml", &site.replace("content: one", "content: two"));
    cluster.deploy(&[]).exits(0);
    break_service(&cluster, "h3");
    loads(&cluster, "h2;");

    cluster.write(
        "site.yaml",
        &site.replace("content: one", "content: two").replace("[h2, h3]", "[h3]"),
    );
    cluster.deploy(&["--on", "h2", "--confirm", "all"]).exits(6).says("because h3 is down");
    assert!(cluster.path("h2", "ok").exists());
    assert_eq!(cluster.file("h1", "loaded").unwrap(), "h2;");

    cluster.write("site.yaml", "language: 3\ngraph: g\nresources: {noop: [{name: rest}]}\n");
    cluster.deploy(&["--confirm", "all"]).exits(0);
    assert!(!cluster.path("h2", "ok").exists());
}

#[test]
#[ignore = "needs etcd"]
fn paused_collector_fails_a_drain_but_stops_no_deploy() {
    let site = SITE.replace("name: restart,", "name: restart, lock: [],");
    let cluster = farm(&site);
    on(&cluster, "h1", &["pause", "1h"]).exits(0);
    cluster.agent("h1").until(|status| status.paused.is_some());
    on(&cluster, "h3", &["pause", "1h", "--drain"]).exits(1).says("still applied on h1 (paused)");

    cluster.write("site.yaml", &site.replace("content: one", "content: two"));
    let warning = "warning: on h2: could not drain value[backend] for exec[restart]: still applied";
    cluster.deploy(&["--on", "h2"]).exits(0).says(warning);
    cluster.gets("h2", "restarts", "h2;h3;\n");
}

#[test]
#[ignore = "needs etcd"]
fn unhealthy_service_restarts_without_the_store() {
    let mut cluster = farm(&SITE.replace("name: restart,", "name: restart, lock: [],"));
    cluster.kill("h1");
    put(&cluster, "h2", "conf", "drift");
    h2_shows(&cluster, "status", "waiting for the store to withdraw value[backend]");
    break_service(&cluster, "h2");
    cluster.gets("h2", "restarts", "h2;h3;\n");
}

#[test]
#[ignore = "needs etcd"]
fn maintenance_lasts_until_the_pause_ends() {
    let mut cluster = farm(SITE);
    let said = on(&cluster, "h1", &["pause", "1h", "--drain", "--on", "h2"]).exits(0);
    said.says("drained value[backend] for maintenance: dropped by h1");
    assert_eq!(cluster.file("h1", "loaded").unwrap(), "h3;");
    on(&cluster, "h2", &["pause", "2h"]).exits(0);
    on(&cluster, "h1", &["host", "reboot", "--on", "h2", "--allow-gap", "--dry-run"]).exits(0);
    cluster.kill("h2");
    cluster.start(&["h2"]);
    h2_shows(&cluster, "status", "value[backend] is withdrawn for maintenance");
    on(&cluster, "h2", &["resume"]).exits(0);
    loads(&cluster, "h2;h3;");
}

#[test]
#[ignore = "needs etcd"]
fn export_returns_if_a_reboot_fails_after_its_drain() {
    let cluster = farm(SITE);
    let ask = |query| socket::ask_query(&cluster.host("h2").state(), Query::Drain(query));
    wait_for("the drain", || ask(DrainQuery::BeforeReboot).ok()?.ok()?.get("drained").map(drop));
    assert_eq!(cluster.file("h1", "loaded").unwrap(), "h3;");
    ask(DrainQuery::NoReboot).unwrap().unwrap();
    loads(&cluster, "h2;h3;");
}

#[test]
#[ignore = "needs etcd"]
fn last_backend_waits_until_an_operator_lets_it_restart() {
    let site = SITE.replace("name: restart,", "name: restart, lock: web,");
    let mut cluster = farm(&site);
    cluster.stop("h3");
    cluster.write("site.yaml", &site.replace("content: one", "content: two"));
    cluster.deploy(&["--wait", "0"]);
    let reason = explains(&cluster, "h2", WaitCause::Lock, "h3 is down, and `min_up` is 1");
    assert!(reason.to_string().contains("quorate host remove h3"), "{reason}");
    assert_eq!(cluster.file("h2", "conf").unwrap(), "one");

    on(&cluster, "h1", &["lock", "release", "h2"]).exits(0);
    cluster.gets("h2", "conf", "two");
}

#[test]
#[ignore = "needs etcd"]
fn renamed_export_stays_until_its_service_restarts() {
    let site = SITE
        .replace("name: restart,", "name: restart, lock: web,")
        .replace("where: {name: backend}, ", "");
    let cluster = farm(&site);
    on(&cluster, "h3", &["pause", "1h", "--drain"]).exits(0);
    let renamed = site.replace("name: backend", "name: moved").replace("any: ''", "any: ':81'");
    cluster.write("site.yaml", &renamed.replace("content: one", "content: two"));
    cluster.deploy(&["--wait", "0"]);
    h2_shows(&cluster, "status", "because h3 is paused");
    loads(&cluster, "h2;");

    on(&cluster, "h3", &["resume"]).exits(0);
    loads(&cluster, "h2:81;h3:81;");
}

// tier: long
#[test]
#[ignore = "needs etcd"]
fn new_port_is_published_only_after_the_restart() {
    let site = SITE.replace("name: restart,", "name: restart, lock: web,");
    let cluster = farm(&site);
    for host in ["h2", "h3"] {
        put(&cluster, host, "hook", "sleep 1 && mv ok ok81");
    }
    let moved = site.replace("content: one", "content: two").replace("/ok'", "/ok81'");
    cluster.write("site.yaml", &moved.replace("any: ''", "any: ':81'"));
    cluster.deploy(&[]).exits(0);
    loads(&cluster, "h2:81;h3:81;");
    let seen = ["h2", "h3"].map(|host| cluster.file(host, "restarts").unwrap());
    assert!(seen == ["h3;\n", "h2:81;\n"] || seen == ["h3:81;\n", "h2;\n"], "{seen:?}");
}

#[test]
#[ignore = "needs etcd"]
fn old_probe_watches_a_service_that_awaits_its_restart() {
    let site = SITE.replace("name: restart,", "name: restart, lock: web,");
    let cluster = farm(&site);
    let moved = site.replace("/ok',", "/ok81', timeout: 86400,");
    cluster.write("site.yaml", &moved.replace("content: one", "content: two"));

    // h3 takes the lock, and never becomes healthy.
    cluster.deploy(&["--on", "h3", "--wait", "0"]);
    loads(&cluster, "h2;");
    cluster.deploy(&["--wait", "0"]);
    h2_shows(&cluster, "status", "is waiting for the lock");
    assert_eq!(cluster.file("h1", "loaded").unwrap(), "h2;");

    break_service(&cluster, "h2");
    loads(&cluster, "");
}

// tier: long
#[test]
#[ignore = "needs etcd"]
fn removed_export_is_drained_before_its_service_stops() {
    let cluster = farm(SITE);
    put(&cluster, "h1", "hook", "sleep 1");
    let site = SITE.replace("name: backend, hosts: [h2, h3]", "name: backend, hosts: [h3]");
    cluster.write("site.yaml", &site.replace("content: one", "content: two"));
    cluster.deploy(&[]).exits(0);
    let seen = cluster.file("h2", "restarts").unwrap();
    assert!(seen.ends_with('\n') && !seen.contains("h2"), "{seen}");
    cluster.ask(&["rollback"]).exits(0);
    loads(&cluster, "h2;h3;");
}

#[test]
fn mistakes_around_while_are_named() {
    for (export, message) in [
        ("while: health", "`while` must be `probe[NAME]` or `svc[NAME]`, not `health`"),
        ("while: 'svc[ap]'", "names svc[ap], which is not declared"),
        ("while: 'probe[once]'", "names probe[once], which checks only once"),
        ("while: 'svc[app]', service: ['exec[x]']", "names exec[x], which is not declared"),
        ("while: 'svc[app]', drain: 2d", "`drain` must be a duration of at most 1h"),
        ("linger: 1s", "`linger` needs `while`"),
    ] {
        let (_, found) = quorate::yaml::parse(&format!(
            "graph: g\nresources:\n  svc: [{{name: app, state: running}}]\n  \
             probe: [{{name: once, port: 1}}]\n  \
             value: [{{name: b, any: x, export: {{{export}}}}}]\n"
        ));
        assert!(found.iter().any(|it| it.message.contains(message)), "{export}: {found:?}");
    }
}

#[test]
#[ignore = "needs etcd"]
fn edited_probe_withdraws_its_export_before_its_timeout() {
    let cluster = farm(SITE);
    cluster.write("site.yaml", &SITE.replace("/ok',", "/ready', timeout: 86400,"));
    cluster.deploy(&["--on", "h3", "--wait", "0"]);
    loads(&cluster, "h2;");
}

/// Restarts the services of h2 and h3 with a script, which gets the host's directory.
fn restart_by_hand(cluster: &Cluster, script: &str) -> Said {
    // The process of a job has the state directory of its host among its arguments.
    let host =
        |name| format!("grep -qF {} /proc/$PPID/cmdline", cluster.host(name).state().display());
    let [h2, h3] = ["h2", "h3"].map(|name| cluster.path(name, "").display().to_string());
    let script = format!("if {}; then cd {h2}; else cd {h3}; fi; {script}", host("h2"));
    let state = cluster.host("h1").state().display().to_string();
    quorate(&["exec", "--prefix", &state, "--drain", "--on", "h2,h3", "--", "sh", "-c", &script])
}

#[test]
#[ignore = "needs etcd"]
fn command_runs_drained_and_stops_at_a_host_that_it_breaks() {
    let cluster = farm(&SITE.replace("fall: 1,", "fall: 1, timeout: 5,"));
    let restart = "cat ../h1/loaded >seen; rm ok; (sleep 1; touch ok) >/dev/null 2>&1 &";
    restart_by_hand(&cluster, restart).exits(0);
    assert_eq!(cluster.file("h2", "seen").unwrap(), "h3;");
    assert!(!cluster.file("h3", "seen").unwrap().contains("h3"));
    loads(&cluster, "h2;h3;");

    restart_by_hand(&cluster, "rm ok").exits(6).says("did not recover within 5 s");
    assert!(cluster.path("h3", "ok").exists());
    loads(&cluster, "h3;");

    // A command that does not cure the host is no success either.
    restart_by_hand(&cluster, "touch tried").exits(6).says("did not recover within 5 s");
    assert!(!cluster.path("h3", "tried").exists());
}

#[test]
#[ignore = "needs etcd"]
fn rule_that_leaves_the_entry_warns_and_fails_the_drain() {
    let cluster = farm(SITE);
    let export = "file: [{name: '/{{ me.host }}', content: x, hosts: [h2], hidden: true, \
                  export: {while: 'probe[health]', service: []}}, ";
    let rule = "- {rule: files, hosts: [h1], kind: file, into: OUT/h1/}\n";
    cluster.write("site.yaml", &(SITE.replace("file: [", export) + rule));
    cluster.deploy(&[]).exits(0).says("rule `files` can never drop an export with `while`");
    cluster.gets("h1", "h2", "x");
    on(&cluster, "h2", &["pause", "1h", "--drain"]).exits(1).says("left in place by a rule");
}

#[test]
#[ignore = "needs etcd"]
fn shutdown_drains_the_host_and_takes_no_lock() {
    let cluster = farm(&SITE.replace("name: restart,", "name: restart, lock: web,"));
    let locks = || on(&cluster, "h1", &["lock", "list"]).all();
    wait_for("free locks", || locks().contains("no host holds").then_some(()));
    let ask = || socket::ask_query(&cluster.host("h2").state(), Query::Drain(DrainQuery::Shutdown));
    wait_for("the drain", || ask().ok()?.ok()?.get("drained").map(drop));
    assert_eq!(cluster.file("h1", "loaded").unwrap(), "h3;");
    assert!(locks().contains("no host holds"), "{}", locks());
}

#[test]
#[ignore = "needs etcd"]
fn rollback_passes_over_a_deploy_that_broke_the_service() {
    let cluster = farm(SITE);
    let expect = |file: &str| {
        let probe = format!("probe:\n  - {{name: {file}, hosts: [h2], path: /{file}, timeout: 1}}");
        cluster.write("site.yaml", &SITE.replace("probe:", &probe));
    };
    expect("missing");
    cluster.deploy(&[]).exits(6).says("to undo it, run `quorate deploy rollback --from 2`");
    expect("missing-too");
    let advice = "deploy 3 stays active, because deploy 2 broke a service on h2; to return to \
                  deploy 1, the last that worked, run `quorate deploy rollback --from 3 1`";
    cluster.deploy(&["--steps", "1,all"]).exits(6).says(advice);
    cluster.ask(&["rollback", "--dry-run"]).exits(0).says("warning: deploy 2 broke a service");
    cluster.ask(&["rollback", "--from", "3", "1"]).exits(0);
}
