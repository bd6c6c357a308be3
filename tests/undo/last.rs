//! The old goes last, and comes back if the new one fails in its place.

use support::{State, StatusExt};

use crate::undo::{
    apply, apply_and_hold, apply_command, confirm, edit, has, names, once, put, removing, start,
    with,
};

const OLD: &str = "file: [{name: DIR/o/old, content: x}]";
const FAILING: &str = "exec: [{name: new, cmd: test -e DIR/ok}]";
const LINK: &str = "file: [{name: DIR/o/conf, symlink: true, source: DIR/o/checkout}]";
const RELOAD: &str = "{name: reload, refreshonly: true, shell: /bin/sh, \
                      cmd: 'test ! -e DIR/busy && ls DIR/o >DIR/loaded'}";

#[test]
fn old_file_stays_until_the_new_resource_succeeds() {
    let site = with(&[]);
    apply(&site, OLD);
    once(&site, &removing(FAILING), 5);
    let agent = start(&site, &removing(FAILING));
    site.ask(&["status"]).says("/o/old]] waits for exec[new]");
    assert_eq!(names(&site), ["old"]);

    put(&site, "ok", "");
    site.ask(&["retry"]).exits(0);
    agent.until(|status| status.converged && status.resources.len() == 1);
    assert_eq!(names(&site), [""; 0]);
}

#[test]
fn operator_can_end_the_wait_for_a_failure() {
    let site = with(&[]);
    apply(&site, OLD);
    let agent = start(&site, &removing(FAILING));
    site.ask(&["undo", "--apply"]).exits(0);
    agent.until(|status| status.converged && status.resources.len() == 1);
    assert_eq!(names(&site), [""; 0]);
}

#[test]
fn older_failure_delays_no_undo() {
    let site = with(&[]);
    once(&site, &removing(&format!("{OLD}, {FAILING}")), 5);
    once(&site, &removing(FAILING), 5);
    assert_eq!(names(&site), [""; 0]);
}

#[test]
fn line_goes_and_refreshes_beside_a_waiting_file() {
    let site = with(&[]);
    let old = "file: [{name: DIR/o/old, content: x, notify: 'exec[reload]'}], \
               line: [{name: DIR/o/users, content: bob, notify: 'exec[reload]'}]";
    apply(&site, &format!("{old}, exec: [{RELOAD}]"));
    let new = format!("exec: [{RELOAD}, {{name: new, cmd: test -e DIR/ok}}]");
    once(&site, &removing(&new), 5);
    assert_eq!(site.read("loaded").unwrap(), "old\n");

    put(&site, "ok", "");
    apply(&site, &new);
    assert_eq!(site.read("loaded").unwrap(), "");
}

#[test]
fn link_makes_room_and_returns_after_a_failure() {
    let site = with(&[("checkout/app", "mine")]);
    apply(&site, LINK);
    let new = "file: [{name: DIR/o/conf/app, content: new, parents: true, \
               validate: test -e DIR/ok -a %s}]";
    let agent = start(&site, &removing(new));
    has(&agent.status().errors(), "/o/conf] put back");
    assert_eq!(site.read("o/conf/app").unwrap(), "mine");

    put(&site, "ok", "");
    site.ask(&["retry"]).exits(0);
    agent.until(|status| status.converged && status.resources.len() == 1);
    assert_eq!(
        [site.read("o/conf/app").unwrap(), site.read("o/checkout/app").unwrap()],
        ["new", "mine"]
    );
}

#[test]
fn held_link_blocks_a_new_file_below_it() {
    let site = with(&[("checkout/app", "mine")]);
    apply(&site, LINK);
    let new = removing("file: [{name: DIR/o/conf/app, content: new, parents: true}]");
    site.write("other.yaml", &format!("language: 2\ngraph: other\n{new}\n"));
    let agent = site.agent(&["yaml", "DIR/other.yaml"]);
    has(
        &agent.until(|status| status.converged).errors(),
        "is in the way; decide with `quorate undo`",
    );

    site.ask(&["undo", "--apply"]).exits(0);
    agent.until(|status| status.converged && status.resources.len() == 1);
    assert_eq!(
        [site.read("o/conf/app").unwrap(), site.read("o/checkout/app").unwrap()],
        ["new", "mine"]
    );
}

#[test]
fn link_stays_for_a_file_that_has_used_it() {
    let site = with(&[("checkout/other", "")]);
    let file = "{name: DIR/o/conf/app, content: x, after: 'file[DIR/o/conf]'}";
    apply(&site, &LINK.replace("}]", &format!("}}, {file}]")));
    apply(&site, "file: [{name: DIR/o/conf/app, content: y}]");
    assert_eq!(site.read("o/checkout/app").unwrap(), "y");
}

#[test]
fn failed_refresh_after_an_undo_runs_again() {
    let site = with(&[]);
    let reload = format!("exec: [{RELOAD}]");
    apply(
        &site,
        &format!("file: [{{name: DIR/o/f, content: x, notify: 'exec[reload]'}}], {reload}"),
    );
    put(&site, "busy", "");
    once(&site, &removing(&reload), 5);
    let agent = start(&site, &removing(&reload));
    assert!(agent.status().is("exec[reload]", State::Failed));

    std::fs::remove_file(site.path("busy")).unwrap();
    site.ask(&["retry"]).exits(0);
    agent.until(|status| status.converged && status.resources.len() == 1);
    assert_eq!(site.read("loaded").unwrap(), "");
}

#[test]
fn undocmd_has_the_setting_of_the_run() {
    let site = with(&[("a/f", ""), ("b/f", "")]);
    for name in ["a", "b"] {
        let exec = format!(
            "exec: [{{name: e, cmd: touch DIR/done, creates: DIR/done, cwd: DIR/o/{name}, \
             env: {{N: {name}}}, undocmd: 'echo $N >f', undoshell: /bin/sh}}]"
        );
        apply(&site, &exec);
    }
    confirm(&site, "");
    assert_eq!([site.read("o/a/f").unwrap(), site.read("o/b/f").unwrap()], ["a\n", ""]);
}

#[test]
fn undocmd_of_a_failed_command_is_held_alone() {
    let site = with(&[("db/data", "orders")]);
    let exec = "{name: db, cmd: mkdir DIR/o/db, undocmd: rm -r DIR/o/db, after: 'file[DIR/o/old]'}";
    once(&site, &removing(&format!("{OLD}, exec: [{exec}]")), 5);
    has(&apply_and_hold(&site, ""), "undo held, because its command has never succeeded");
    assert_eq!(names(&site), ["db", "db/data"]);
}

#[test]
fn empty_file_of_a_role_holds_its_undos() {
    let site = with(&[]);
    put(&site, "roles/r/role.yaml", &format!("resources: {{{OLD}}}"));
    let agent = start(&site, "gone: remove\nroles: [r]");
    put(&site, "roles/r/role.yaml", "\u{feff}# to do\r\n");
    agent.until(|status| status.converged && status.held_undos == Some(1));
    site.ask(&["undo"]).says("held, because the file of its role is empty");

    edit(&site, &removing(OLD));
    agent.until(|status| status.converged && status.held_undos.is_none());
    assert_eq!(names(&site), ["old"]);
}

#[test]
fn stored_runs_and_holds_of_a_ledger_are_read() {
    let site = with(&[("a/f", "")]);
    apply(&site, "");
    put(&site, "state/undo/ledger.jsonl", include_str!("../compat/ledger-1-runs.jsonl"));
    has(
        &apply_and_hold(&site, ""),
        "exec[failed]: undo held, because its command has never succeeded",
    );
    edit(&site, &removing(""));
    apply_command(&site, &["--apply-undos"]);
    assert!(!site.path("o/a/f").exists());
}

#[test]
fn stored_holds_for_consent_are_read() {
    let site = with(&[("a/f", ""), ("b/f", "")]);
    apply(&site, "");
    put(&site, "state/undo/ledger.jsonl", include_str!("../compat/ledger-1-consent.jsonl"));
    let _agent = start(&site, &removing(""));
    site.ask(&["undo"]).says("has shown its `undocmd`").says("it needs confirmation");
    assert_eq!(names(&site), ["a", "a/f", "b", "b/f"]);
}

#[test]
fn exec_stays_the_same_while_it_keeps_its_creates() {
    let site = with(&[]);
    let exec = |name: &str, cmd: &str| {
        let undo = format!("undocmd: 'echo {name} >>DIR/undone', undoshell: /bin/sh");
        format!("{{name: {name}, cmd: '{cmd}', creates: DIR/o/db, {undo}}}")
    };
    let prepare = exec("prepare", "true");
    let create = exec("create", "mkdir DIR/o/db");
    apply(&site, &format!("exec: [{prepare}]"));
    apply(&site, &format!("exec: [{prepare}, {create}]"));
    apply(&site, &format!("exec: [{}]", exec("both", "mkdir -p DIR/o/db")));
    assert!(!site.path("undone").exists());

    confirm(&site, "");
    assert_eq!(site.read("undone").unwrap(), "both\n");
}

#[test]
fn file_link_and_directory_take_each_others_place() {
    let site = with(&[("checkout/app", "mine")]);
    let file = "file: [{name: DIR/o/conf, content: file}]";
    let inside = "file: [{name: DIR/o/conf/app, content: ours, parents: true}]";
    let directory =
        "file: [{name: DIR/o/conf/, state: exists}, {name: DIR/o/conf/app, content: ours}]";
    for (resources, found) in [
        (LINK, "mine"),
        (directory, "ours"),
        (file, "file"),
        (inside, "ours"),
        (LINK, "mine"),
        (file, "file"),
        (directory, "ours"),
        (LINK, "mine"),
    ] {
        apply(&site, resources);
        assert_eq!(site.read("o/conf/app").or(site.read("o/conf")).unwrap(), found);
    }
}

#[test]
fn link_goes_and_returns_with_the_set_that_reads_it() {
    let site = with(&[]);
    site.write("judge", "cat DIR/o/*.link && ! grep typo DIR/o/*.conf");
    let vhost = |name: &str, content: &str| {
        let notify = "notify: 'exec[reload]'";
        removing(&format!(
            "exec: [{RELOAD}], file: [\
             {{name: DIR/o/{name}.conf, content: {content}, validate: sh DIR/judge, {notify}}}, \
             {{name: DIR/o/{name}.link, symlink: true, source: DIR/o/{name}.conf, {notify}, \
             before: 'file[DIR/o/{name}.conf]'}}]"
        ))
    };
    once(&site, &vhost("a", "x"), 0);
    once(&site, &vhost("b", "typo"), 5);
    assert_eq!(site.read("o/a.link").unwrap(), "x");
    once(&site, &vhost("b", "x"), 0);
    assert_eq!(names(&site), ["b.conf", "b.link"]);
}

#[test]
fn refresh_that_ends_the_agent_is_not_repeated() {
    let site = with(&[]);
    let reboot = "exec: [{name: reboot, refreshonly: true, shell: /bin/sh, \
                  cmd: 'test -e DIR/o/f || { echo >>DIR/boots; kill $PPID; \
                  until test -e DIR/go; do sleep 0.05; done; false; }'}]";
    apply(
        &site,
        &format!("file: [{{name: DIR/o/f, content: x, notify: 'exec[reboot]'}}], {reboot}"),
    );
    edit(&site, &removing(reboot));
    let mut agent = site.agent(&["yaml", "DIR/site.yaml"]);
    support::wait_for("the signal", || agent.log().contains("stopping").then_some(()));
    put(&site, "go", "");
    agent.exit_code();
    apply(&site, reboot);
    assert_eq!(site.read("boots").unwrap(), "\n");
}

#[test]
fn command_that_could_not_start_leaves_no_hold() {
    let site = with(&[("db/data", "orders")]);
    once(&site, &removing("exec: [{name: db, cmd: /no/mkdir, undocmd: rm -r DIR/o/db}]"), 5);
    assert!(!apply(&site, "").contains("held"));
    assert_eq!(names(&site), ["db", "db/data"]);
}

#[test]
fn failed_refresh_passes_to_the_corrected_command() {
    let site = with(&[]);
    let handler = |program: &str| {
        let line = format!("{program} DIR/o/f DIR/live");
        format!(
            "resources: {{file: [{{name: DIR/o/f, content: x, notify: 'exec[{line}]'}}], \
             exec: [{{name: {line}, refreshonly: true}}]}}"
        )
    };
    let agent = start(&site, &handler("/no/cp"));
    edit(&site, &handler("cp"));
    agent.until(|status| status.converged && status.errors().is_empty());
    assert_eq!(site.read("live").unwrap(), "x");
}

#[test]
fn undocmd_waits_for_its_role_under_a_new_name() {
    let site = with(&[]);
    let role = "resources: {exec: [{name: 'mk-{{ params.name }}', \
                cmd: 'mkdir DIR/o/{{ params.name }}', \
                undocmd: 'rmdir DIR/o/{{ params.name }}'}, \
                {name: 'check-{{ params.name }}', cmd: 'test {{ params.name }} = a'}]}";
    put(&site, "roles/db/role.yaml", role);
    once(&site, "gone: remove\nroles: [{role: db, name: a}]", 0);
    once(&site, "gone: remove\nroles: [{role: db, name: b}]", 5);
    assert_eq!(names(&site), ["a", "b"]);
}
