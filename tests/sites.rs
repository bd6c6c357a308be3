//! Tests sites on one real agent: edits, outputs, labels, facts and secrets.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

use nix::sys::signal::Signal;
use support::age::Age;
use support::{Agent, PROGRAM, Said, Site, StatusExt, quorate, wait_with};

const ONCE: [&str; 4] = ["--converged-timeout", "0", "yaml", "DIR/site.yaml"];

fn site(text: &str) -> Site {
    let site = Site::new();
    edit(&site, text);
    site
}

fn edit(site: &Site, text: &str) {
    site.write("site.yaml", &format!("language: 2\ngraph: g\n{text}"));
}

fn write(site: &Site, path: &str, text: &str) {
    fs::create_dir_all(site.path(path).parent().expect("a folder")).expect("a folder");
    fs::rename(site.write("draft", text), site.path(path)).expect("a rename");
}

fn start(site: &Site) -> Agent {
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    agent.until(|status| status.converged);
    agent
}

/// Waits until a file has this content, and the agent has nothing left to do.
fn gets(site: &Site, agent: &Agent, name: &str, text: &str) {
    let what = || format!("{name} is {text:?}, not {:?}\n{}", site.read(name), agent.log());
    wait_with(what, || (site.read(name)? == text).then_some(()));
    agent.until(|status| status.converged);
}

/// The time of the last run of each resource.
fn runs(agent: &Agent) -> Vec<(String, Option<u64>)> {
    agent.status().resources.into_iter().map(|it| (it.id, it.since_ms)).collect()
}

#[test]
fn removed_item_runs_no_other_resource() {
    let text = |items| {
        format!(
            "resources:\n  exec:\n  - {{name: '{{{{ item }}}}', for_each: [{items}], shell: \
             /bin/sh, \
             cmd: 'echo {{{{ item }}}} >> DIR/ran', meta: {{sema: [one]}}}}\n"
        )
    };
    let site = site(&text("a, b, c"));
    let agent = start(&site);
    let (mut before, ran) = (runs(&agent), site.read("ran"));
    edit(&site, &text("a, c"));
    agent.until(|status| status.resources.len() == 2 && status.converged);
    before.remove(1);
    assert_eq!((runs(&agent), site.read("ran")), (before, ran));
}

#[test]
fn edit_of_three_uses_reloads_once_after_all() {
    let site = site(
        "resources:\n  exec:\n  - {name: reload, shell: /bin/sh, refreshonly: true, \
         cmd: 'cat DIR/a DIR/b DIR/c >> DIR/reloads'}\n\
         roles: [{role: vhost, for_each: [a, b, c], name: '{{ item }}', notify: 'exec[reload]'}]\n",
    );
    write(
        &site,
        "roles/vhost/role.yaml",
        "resources: {file: [{name: 'DIR/{{ params.name }}', template: t}]}",
    );
    write(&site, "roles/vhost/t", "{{ params.name }}1");
    let agent = start(&site);
    assert_eq!(site.read("reloads").as_deref(), Some("a1b1c1"));
    write(&site, "roles/vhost/t", "{{ params.name }}2");
    gets(&site, &agent, "reloads", "a1b1c1a2b2c2");
    assert_eq!(site.read("reloads").as_deref(), Some("a1b1c1a2b2c2"));
}

#[test]
fn rejected_edit_keeps_the_graph_until_its_file_is_mended() {
    let site = site("resources: {file: [{name: DIR/f, content: old}]}\n");
    let agent = start(&site);
    edit(&site, "roles: [new]\n");
    let status = agent.until(|status| status.graph.error.is_some());
    assert!(status.graph.error.is_some_and(|it| it.ends_with("site.yaml:3:9: unknown role `new`")));
    let twice = "resources: {file: [{name: DIR/f, for_each: [a, b], content: '{{ item }}'}]}";
    write(&site, "roles/new/role.yaml", twice);
    agent.until(|status| {
        status.graph.error.as_ref().is_some_and(|it| it.contains("declared twice"))
    });
    fs::remove_file(site.path("f")).expect("a file");
    gets(&site, &agent, "f", "old");
    write(&site, "roles/new/role.yaml", &twice.replace("a, b", "a"));
    gets(&site, &agent, "f", "a");
    site.write("site.yaml", "graph: g\nresources: {file: [{name: DIR/f, content: '{{ plain }}'}]}");
    gets(&site, &agent, "f", "{{ plain }}");
    assert_eq!(agent.status().graph.error, None);
}

#[test]
fn error_for_the_whole_host_ends_a_starting_agent() {
    let site = site("resources: {file: [{name: DIR/f, for_each: [a, b], content: '{{ item }}'}]}");
    let mut agent = site.agent(&["yaml", "DIR/site.yaml"]);
    assert_eq!((agent.exit_code(), site.read("f")), (1, None), "{}", agent.log());
    assert!(agent.log().contains("is declared twice, with different `content`"), "{}", agent.log());
}

#[test]
fn declaration_follows_a_label_and_outlives_it() {
    let site = site(
        "resources:\n  file:\n  - {name: DIR/d/, state: exists, recurse: true, purge: true}\n  \
         - {name: 'DIR/d/{{ me.labels.env }}', content: '{{ me.labels.env }}'}\n",
    );
    write(&site, "d/prod", "from an earlier run");
    let agent = start(&site);
    assert!(agent.status().errors().contains("this host has no label `env`"));
    assert!(site.read("d/prod").is_some(), "the purge must wait");
    site.ask(&["host", "label", "h1", "env=prod"]).exits(0);
    gets(&site, &agent, "d/prod", "prod");
    site.ask(&["host", "label", "h1", "env-"]).exits(0);
    agent.until(|status| status.graph.stale.iter().any(|it| it.contains("site.yaml:6")));
    fs::remove_file(site.path("d/prod")).expect("a file");
    gets(&site, &agent, "d/prod", "prod");
    site.ask(&["host", "label", "h1", "env=stage"]).exits(0);
    gets(&site, &agent, "d/stage", "stage");
    wait_with(|| agent.log(), || site.read("d/prod").is_none().then_some(()));
    assert_eq!(agent.status().graph.stale, [""; 0]);
}

const OUTPUT: &str = "
resources:
  output:
  - {name: n, cmd: /bin/cat DIR/in, private: false, watchfiles: [DIR/in], notify: 'exec[changed]'}
  exec:
  - {name: reader, shell: /bin/sh, cmd: 'echo {{ outputs.n | int + 1 }} >> DIR/seen'}
  - {name: changed, shell: /bin/sh, cmd: 'echo >> DIR/changes', refreshonly: true}
  file:
  - {name: DIR/same, content: '{{ outputs.n }}'}
  - {name: DIR/other, content: 'n={{ outputs.n }}'}
";

#[test]
fn reader_never_runs_with_an_old_or_missing_output() {
    let site = site(OUTPUT);
    let agent = start(&site);
    assert_eq!((site.read("seen"), site.read("same")), (None, None));
    site.write("in", "1\n");
    gets(&site, &agent, "seen", "2\n");
    site.write("in", "5\n");
    gets(&site, &agent, "seen", "2\n6\n");
    assert_eq!(site.read("changes").as_deref(), Some("\n"));
    assert!(!agent.log().contains("waits for outputs"), "{}", agent.log());
}

#[test]
fn output_follows_each_new_target_of_a_link() {
    let site = site(
        "resources:\n  output: [{name: text, file: DIR/link}]\n  \
         file: [{name: DIR/seen, content: '{{ outputs.text }}'}]\n",
    );
    let agent = start(&site);
    for target in ["first", "second"] {
        site.write(target, target);
        std::os::unix::fs::symlink(site.path(target), site.path("new")).unwrap();
        std::fs::rename(site.path("new"), site.path("link")).unwrap();
        gets(&site, &agent, "seen", target);

        site.write(target, "edited");
        gets(&site, &agent, "seen", "edited");
    }
}

#[test]
fn dry_run_uses_the_real_output() {
    let site = site(OUTPUT);
    site.write("in", "1\n");
    site.write("same", "1");
    let mut agent = site.agent(&[&["--noop"], &ONCE[..]].concat());
    assert_eq!(agent.exit_code(), 0, "{}", agent.log());
    let mentions = |name| agent.log().contains(&site.fill(&format!("file[DIR/{name}]: ")));
    assert_eq!((mentions("other"), mentions("same")), (true, false), "{}", agent.log());
    assert_eq!((site.read("other"), site.read("seen")), (None, None));
}

#[test]
#[ignore = "needs age"]
fn secret_arrives_byte_for_byte() {
    let Some(age) = Age::key() else { return };
    let site = site(
        "vars: {pw: }\noverrides: [{hosts: [h1], secrets: {pw: pw.age}}]\n\
         resources: {file: [{name: DIR/f, mode: '0600', content: '{{ vars.pw }}'}]}\n",
    );
    let secret = "a: b\r\n  - {{ 7 * 7 }} {% if\n\n\"é\n";
    age.encrypt(secret, &site.path("pw.age"));
    let (other, no_age) = (Age::key().expect("age"), Some(("PATH", "DIR")));
    for (variable, flag, why) in [
        (None, "--no-watch", "start the agent with `--age-identity FILE`"),
        (None, &other.flag(), "no identity matched"),
        (no_age, &age.flag(), "the program `age` is missing"),
    ] {
        let mut agent = site.agent_with(variable, &[&[flag], &ONCE[..]].concat());
        assert_eq!((agent.exit_code(), site.read("f")), (5, None));
        assert!(agent.log().contains(why), "{}", agent.log());
    }
    let agent = site.agent(&[&age.flag(), "yaml", "DIR/site.yaml"]);
    gets(&site, &agent, "f", secret);
    age.encrypt("new", &site.path("pw.age"));
    gets(&site, &agent, "f", "new");
    write(&site, "f", "new, edited");
    gets(&site, &agent, "f", "new");
    assert!(!site.state().join("copies").exists(), "a file with a secret gets no copy");
}

#[test]
#[ignore = "needs user namespaces"]
fn new_address_runs_only_its_reader() {
    let site = site(
        // A file would run a second time, whenever the event of its own write arrives.
        "resources:\n  file:\n  - {name: DIR/ip, content: '{{ me.facts.ip }}'}\n  \
         value:\n  - {name: cpus, any: '{{ me.facts.cpus }}'}\n",
    );
    let address = |ip| format!("ip address add {ip}/24 dev eth0; ip route add default dev eth0");
    let links = "ip link add eth0 type veth peer name p; ip link set p up; ip link set eth0 up";
    let isolated = |rest: &str| {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "sh", "-ec"]);
        command.arg(format!("{links}; {}; {rest}", address("10.0.0.7")));
        command
    };
    if !isolated("true").output().is_ok_and(|output| output.status.success()) {
        return support::skip("a test of facts needs `ip`, veth and user namespaces");
    }
    let mut command =
        isolated(&site.fill("exec \"$0\" run --hostname h1 --prefix DIR/state yaml DIR/site.yaml"));
    command.arg(PROGRAM);
    let mut agent = site.spawn(command);
    gets(&site, &agent, "ip", "10.0.0.7");
    let last_run = |agent| runs(agent).into_iter().find(|(id, _)| id == "value[cpus]").unwrap();
    let before = last_run(&agent);
    let mut command = Command::new("nsenter");
    command.args([
        "--target",
        &agent.pid().to_string(),
        "--user",
        "--net",
        "--preserve-credentials",
    ]);
    let script =
        format!("ip -4 address flush dev eth0; ip route flush default; {}", address("10.1.0.8"));
    Said::run(command.args(["sh", "-ec", &script])).exits(0);
    gets(&site, &agent, "ip", "10.1.0.8");
    assert_eq!(last_run(&agent), before);
    assert_eq!(agent.stop(Signal::SIGTERM), 0);
}

#[test]
fn check_expands_the_site_for_listed_hosts() {
    let site = site("vars: {a: }\noverrides: [{hosts: [h1], set: {a: 1}}]\nroles: [r]\n");
    write(&site, "roles/r/role.yaml", "resources: {value: [{name: v, any: '{{ vars.a }}'}]}");
    let hosts = site.write("hosts.json", r#"{"v": 1, "hosts": [{"host": "h1"}, {"host": "h2"}]}"#);
    let (folder, hosts) = (site.fill("DIR"), format!("--hosts={}", hosts.display()));
    assert_eq!(quorate(&["check", &folder]).exits(0).out, format!("{folder}: ok\n"));
    let found = quorate(&["check", "--json", &hosts, &folder]).exits(1).json()["findings"].take();
    let wanted = serde_json::json!([{
        "file": site.fill("DIR/roles/r/role.yaml"), "line": 1, "column": 40, "severity": "error",
        "message": "vars.a has no value on h2", "hosts": ["h2"],
        "help": "give it a default, or add an override for this host",
    }]);
    assert_eq!(found, wanted);
    let explained = quorate(&["explain", &hosts, &folder, "h1", "value[v]"]).exits(0).out;
    let wanted = "value[v] on h1\n  declared  DIR/roles/r/role.yaml:1\n  role      r, used at \
                  DIR/site.yaml:5\n  reads     vars.a = 1\n  field     any: \"1\"\n";
    assert_eq!(explained, site.fill(wanted));
}

#[test]
#[ignore = "needs script"]
fn log_on_a_terminal_gets_the_plain_diagnostic() {
    if Command::new("script").arg("--version").output().is_err() {
        return support::skip("a test on a terminal needs `script`");
    }
    let site = Site::new();
    let file = |key| format!("resources:\n  file:\n  - name: DIR/f\n    {key}: hunter2\n");
    site.write("site.yaml", &format!("graph: g\n{}", file("content")));
    let run = "exec \"$AGENT\" run --hostname h1 --prefix DIR/state --max-runtime 60 yaml \
               DIR/site.yaml";
    let mut command = Command::new("script");
    command.args(["-qfc", &site.fill(run)]).arg(site.path("terminal"));
    command.env("AGENT", PROGRAM).env("SHELL", "/bin/sh").env_remove("NO_COLOR");
    let mut agent = site.spawn(command);
    gets(&site, &agent, "f", "hunter2");
    let log = || site.read("terminal").unwrap_or_default();
    for (count, start) in [(1, ""), (2, "language: 2\n")] {
        write(&site, "site.yaml", &format!("{start}graph: g\n{}", file("contents")));
        wait_with(log, || (log().matches("the reload failed").count() == count).then_some(()));
        assert_eq!(log().matches("contents: …").count(), count, "{}", log());
    }
    assert!(!log().contains("\\x1b") && !log().contains("hunter2"), "{}", log());
    agent.stop(Signal::SIGTERM);
}

#[test]
fn messages_of_a_reader_hide_the_output() {
    let site = site(
        "resources:\n  output: [{name: token, cmd: cat DIR/token}, {name: open, file: DIR/open}, \
         {name: said, value: version7, private: false}]\n  exec:\n  \
         - {name: public, cmd: '/bin/ls /{{ outputs.open }}/{{ outputs.said }}'}\n  \
         - {name: whole, cmd: '/bin/false x{{ outputs.token }}'}\n  \
         - {name: part, cmd: '/bin/ls /{{ (outputs.token | split)[1] }}'}\n",
    );
    site.write("token", "hunter2 hunter3\n");
    let readable = std::os::unix::fs::PermissionsExt::from_mode(0o644);
    std::fs::set_permissions(site.write("open", "Release17b"), readable).unwrap();
    let agent = start(&site);
    let shown = agent.status().errors() + &agent.log();
    assert!(shown.contains("***") && !shown.contains("hunter"), "{shown}");
    assert!(shown.contains("/Release17b/version7"), "{shown}");
}

#[test]
#[ignore = "needs age"]
fn edit_creates_a_private_file_for_a_secret() {
    let Some(age) = Age::key() else { return };
    let text = "graph: g
vars: {pw: }
overrides: [{hosts: [h1], secrets: {pw: pw.age}}]
resources:
  file: [{name: DIR/given, state: exists, mode: '0644'}]
  line:
  - {name: DIR/line, content: '{{ vars.pw | upper }}'}
  - {name: DIR/given, content: '{{ vars.pw }}'}
  - {name: DIR/open, content: a}
  setting:
  - {name: user, file: DIR/both, value: a, before: 'setting[password]'}
  - {name: password, file: DIR/both, value: '{{ vars.pw }}'}
";
    for language in [2, 3] {
        let site = Site::new();
        site.write("site.yaml", &format!("language: {language}\n{text}"));
        age.encrypt("hunter2", &site.path("pw.age"));
        let mut agent = site.agent(&[&[age.flag().as_str()], &ONCE[..]].concat());
        assert_eq!(agent.exit_code(), 0, "{}", agent.log());
        let mode = |name| site.path(name).metadata().unwrap().mode() & 0o777;
        assert_eq!(["line", "both", "given", "open"].map(mode), [0o600, 0o600, 0o644, 0o644]);
    }
}

#[test]
fn edit_of_an_included_file_renders_the_template_again() {
    let site = Site::new();
    site.write(
        "site.yaml",
        "language: 3\ngraph: g\nresources: {file: [{name: DIR/f, template: a.j2}]}",
    );
    write(&site, "a.j2", "{% include 'parts/b.j2' %}");
    write(&site, "parts/b.j2", "old");
    let agent = start(&site);
    gets(&site, &agent, "f", "old");
    write(&site, "parts/b.j2", "{{ inventory_hostname }}");
    gets(&site, &agent, "f", "h1");
}

#[test]
fn agent_logs_the_surprises_of_a_plain_file() {
    let site = Site::new();
    write(&site, "t", "#jinja2: a\n{{ 1 if 'no' }}");
    let text = "graph: g
resources:
  file: [{name: DIR/f, template: t}]
  value: [{name: v, any: a, export: {labels: {tls: 'Off'}, set: {any: \"{{ not 'no' }}\"}}}]
collect: [{rule: r, kind: value, where: {if: not labels.tls}}]
";
    site.write("site.yaml", text);
    let agent = start(&site);
    for warning in
        ["t, the line `#jinja2:`", "t, a string such", "`export.set`, a string", "rule r, a string"]
    {
        wait_with(
            || format!("{warning}\n{}", agent.log()),
            || agent.log().contains(warning).then_some(()),
        );
    }
}
