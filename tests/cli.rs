//! Runs the built program and checks its output and exit codes. These tests do not call quorate's
//! library crate.

mod daily;

use std::path::Path;
use std::process::{Command, Output};

/// A graph with six different mistakes.
const SIX_MISTAKES: &str = "\
graph: six
resources:
  file:
  - name: motd
    path: /tmp/motd
    contnet: hello
  fiel:
  - name: typo
  noop:
  - name: a
    meta:
      autoegde: true
  - name: b
  - name: b
edges:
- name: e1
  from: {kind: noop, name: a}
  to: {kind: noop, name: gone}
- name: e2
  from: {kind: noop, name: a}
  to: {kind: noop, name: b}
- name: e3
  from: {kind: noop, name: b}
  to: {kind: noop, name: a}
";

/// A graph that removes a folder.
const DESTROY: &str = "\
graph: g
resources:
  exec:
  - name: destroy
    shell: /bin/sh
    cmd: rm -rf DIR/precious
";

/// A resource that creates a marker file. The marker shows whether the graph ran.
const WITNESS: &str = "  file:
  - name: witness
    path: DIR/witness
    content: x
";

fn quorate(args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("QUORATE_")) {
        command.env_remove(name);
    }
    command.args(args).output().expect("the program starts")
}

fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Runs a graph until it has converged or `--max-runtime` ends it. `DIR` in the graph stands for
/// `folder`.
fn run_until_converged(folder: &Path, graph: &str) -> Output {
    let site = folder.join("site.yaml");
    std::fs::write(&site, graph.replace("DIR", &folder.display().to_string())).expect("a graph");
    let (site, state) = (site.display().to_string(), folder.join("state").display().to_string());
    let limits = ["--converged-timeout", "0", "--max-runtime", "120"];
    quorate(&[&["run", "--prefix", &state], &limits[..], &["yaml", &site]].concat())
}

#[test]
fn help_lists_commands_examples_and_exit_codes() {
    let output = quorate(&["--help"]);
    assert_eq!(output.status.code(), Some(0));
    let text = stdout(&output);
    for word in
        ["run", "check", "status", "graph", "schema", "completions", "Examples:", "Exit codes:"]
    {
        assert!(text.contains(word), "no {word} in\n{text}");
    }
    assert!(text.lines().all(|line| line.chars().count() <= 120), "{text}");
}

#[test]
fn short_and_long_help_have_the_same_groups() {
    let short = stdout(&quorate(&["-h"]));
    assert!(short.lines().count() <= 45 && short.lines().all(|line| line.len() <= 80), "{short}");
    let long = stdout(&quorate(&["--help"]));
    let (_, groups) = short.split_once("\n\n").unwrap();
    assert!(groups.starts_with("Every day:\n  check ") && long.contains(groups), "{long}");
}

#[test]
fn new_site_has_no_findings_and_runs_on_any_host() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name).display().to_string();
    let (site, file) = (path("a/site"), path("a/site/site.yaml"));
    let made = quorate(&["new", &site]);
    let expected = "\
created a site in DIR:
  site.yaml
  roles/base/role.yaml
  roles/web/role.yaml
  roles/web/server.conf
  .quorateignore
  schema/site.json
  schema/role.json

Next steps:
  # look for mistakes, after each edit
  quorate check DIR
  # see where a value comes from
  quorate explain DIR web07 vars.workers
  # apply the site once; it writes only below /tmp/quorate-demo
  quorate apply --local DIR
  # with a cluster, see what a deploy would change
  quorate plan DIR

Inside that directory, `check`, `plan`, `apply` and `deploy` need no path.
";
    assert_eq!(
        (made.status.code(), stdout(&made).replace(&site, "DIR")),
        (Some(0), expected.into())
    );
    let checked = quorate(&["check", &site]);
    assert_eq!((stdout(&checked), stderr(&checked)), (format!("{site}: ok\n"), String::new()));

    let text = std::fs::read_to_string(&file).expect("the site");
    for host in ["db1", "web07"] {
        std::fs::write(&file, text.replace("/tmp/quorate-demo", &path(host))).expect("an edit");
        let once = ["run", "--tmp-prefix", "--converged-timeout", "0", "--max-runtime", "120"];
        let ran = quorate(&[&once[..], &["--hostname", host, "yaml", &file]].concat());
        assert_eq!(ran.status.code(), Some(0), "{}", stderr(&ran));
        assert_eq!(std::fs::read_dir(path(host)).expect("the root").count(), 4);
    }
    let written = |name: &str| std::fs::read_to_string(path(name)).expect("a file");
    assert_eq!(written("db1/shop.conf"), "listen 8001\n");
    assert_eq!(
        written("web07/server.conf"),
        "# Written by quorate for web07.\nworkers 1\ninclude shop.conf  # port 8001\n\
         include blog.conf  # port 8002\n"
    );
}

#[test]
fn new_leaves_a_used_directory_or_a_file_alone() {
    let folder = tempfile::tempdir().expect("a folder");
    let (site, file) = (folder.path().display().to_string(), folder.path().join("site.yaml"));
    std::fs::write(&file, "mine").expect("a file");
    let refused = quorate(&["new", &site]);
    let expected = format!("error: {site} is not empty; name a new or empty directory\n");
    assert_eq!((refused.status.code(), stderr(&refused)), (Some(1), expected));
    assert_eq!(quorate(&["new", &file.display().to_string()]).status.code(), Some(1));
    assert_eq!(std::fs::read_dir(&site).expect("the folder").count(), 1);
    assert_eq!(std::fs::read_to_string(&file).expect("the file"), "mine");
}

#[test]
fn new_lists_its_files_and_quoted_commands_as_json() {
    let folder = tempfile::tempdir().expect("a folder");
    let site = folder.path().join("ann's site");
    let made = quorate(&["new", "--json", &site.display().to_string()]);
    let made: serde_json::Value = serde_json::from_slice(&made.stdout).expect("JSON");
    let files = made["files"].as_array().expect("a list");
    assert_eq!(files.len(), 7);
    assert!(files.iter().all(|file| site.join(file.as_str().expect("a path")).is_file()));
    let check = format!(r"quorate check '{}/ann'\''s site'", folder.path().display());
    assert_eq!(made["next"][0], check);
}

#[test]
fn every_run_flag_has_an_environment_variable() {
    let text = stdout(&quorate(&["run", "--help"]));
    assert!(text.lines().count() <= 220, "clap has switched to its long layout:\n{text}");
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    for flag in [
        "hostname",
        "seeds",
        "client-urls",
        "server-urls",
        "advertise-client-urls",
        "advertise-server-urls",
        "ideal-cluster-size",
        "min-cluster-size",
        "allow-even",
        "zone",
        "etcd-strict",
        "etcd-quota",
        "etcd-heartbeat",
        "etcd-election",
        "no-server",
        "dead-after",
        "insecure-network",
        "prefix",
        "tmp-prefix",
        "converged-timeout",
        "converged-timeout-no-exit",
        "converger-timeout",
        "converged-exit",
        "max-runtime",
        "dry-run",
        "durable",
        "no-watch",
        "log-format",
        "prometheus-listen",
    ] {
        let variable = format!("QUORATE_{}", flag.replace('-', "_").to_uppercase());
        assert!(text.contains(&format!("--{flag}")), "no --{flag} in\n{text}");
        assert!(text.contains(&format!("[env: {variable}=")), "no {variable} in\n{text}");
    }
}

#[test]
fn wrong_usage_exits_with_2_and_a_suggestion() {
    for (args, hint) in [
        (&["run", "--hostnam", "h1", "yaml", "x"][..], "--hostname"),
        (&["chekc", "x"], "check"),
        (&["run", "--ideal-cluster-size", "many", "yaml", "x"], "many"),
        (&["check"], "no site.yaml"),
    ] {
        let output = quorate(args);
        assert_eq!(output.status.code(), Some(2), "{args:?}");
        assert!(stderr(&output).contains(hint), "{args:?}: {}", stderr(&output));
    }
}

#[test]
fn old_command_form_exits_with_2_and_the_new_command() {
    let args = ["run", "--file", "a.yaml", "--hostname", "h1", "--ideal-cluster-size", "3"];
    let output = quorate(&args);
    assert_eq!(output.status.code(), Some(2));
    let modern = "quorate run --hostname h1 --ideal-cluster-size 3 yaml a.yaml";
    assert!(stderr(&output).contains(modern), "{}", stderr(&output));
}

#[test]
fn completions_exist_for_each_shell() {
    for shell in ["bash", "zsh", "fish"] {
        let output = quorate(&["completions", shell]);
        assert_eq!(output.status.code(), Some(0), "{shell}");
        assert!(stdout(&output).contains("ideal-cluster-size"), "{shell}: no flag of run");
    }
}

#[test]
fn check_reports_six_mistakes_and_exits_with_1() {
    let folder = tempfile::tempdir().expect("a folder");
    let site = folder.path().join("six.yaml");
    std::fs::write(&site, SIX_MISTAKES).expect("a graph");
    let name = site.display().to_string();
    let output = quorate(&["check", &name]);
    let text = stderr(&output);
    assert_eq!(output.status.code(), Some(1), "{text}");
    let errors = text.lines().filter(|line| line.starts_with("error: ")).count();
    assert_eq!(errors, 6, "{text}");
    for (line, hint) in [
        (6, "`content`?"),
        (7, "`file`?"),
        (12, "`autoedge`"),
        (14, "noop[b] is declared twice"),
        (18, "gone"),
        (23, "noop[b]"),
    ] {
        assert!(text.contains(&format!("{name}:{line}:")), "nothing at line {line}:\n{text}");
        assert!(text.contains(hint), "no {hint} in\n{text}");
    }
}

#[test]
fn run_rejects_invalid_graph_before_it_starts() {
    let folder = tempfile::tempdir().expect("a folder");
    let graph = "graph: g\nresources:\n  file:\n  - name: f\n    path: DIR/f\n    content: x\n\
    \x20 nop:\n  - name: n\n";
    let output = run_until_converged(folder.path(), graph);
    assert_eq!(output.status.code(), Some(1), "{}", stderr(&output));
    assert!(stderr(&output).contains("noop"), "{}", stderr(&output));
    assert!(!folder.path().join("f").exists() && !folder.path().join("state").exists());
}

#[test]
fn command_with_meta_noop_never_runs() {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::create_dir(folder.path().join("precious")).expect("a folder in it");
    let graph = format!("{DESTROY}    meta:\n      noop: true\n{WITNESS}");
    let output = run_until_converged(folder.path(), &graph);
    assert!(folder.path().join("witness").exists(), "the graph ran: {}", stderr(&output));
    assert!(folder.path().join("precious").exists(), "{}", stderr(&output));
}

#[test]
fn command_without_meta_noop_runs() {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::create_dir(folder.path().join("precious")).expect("a folder in it");
    let output = run_until_converged(folder.path(), DESTROY);
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    assert!(!folder.path().join("precious").exists());
}

#[test]
fn unsupported_meta_parameters_are_rejected_by_name() {
    for name in ["retyr", "realize", "reverse"] {
        let folder = tempfile::tempdir().expect("a folder");
        let graph = format!(
            "graph: g\nresources:\n  file:\n  - name: f\n    path: DIR/f\n    content: x\n    \
            meta:\n      {name}: true\n"
        );
        let output = run_until_converged(folder.path(), &graph);
        assert_eq!(output.status.code(), Some(1), "{name}: {}", stderr(&output));
        assert!(stderr(&output).contains(name), "{}", stderr(&output));
        assert!(!folder.path().join("f").exists(), "{name}");
    }
}

#[test]
fn unreadable_file_is_named_with_the_reason() {
    let output = quorate(&["check", "/nonexistent/site.yaml"]);
    assert_eq!(output.status.code(), Some(1));
    let text = stderr(&output);
    assert!(text.contains("/nonexistent/site.yaml") && text.contains("No such file"), "{text}");
}

#[test]
fn collect_explain_works_from_files_alone() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let graph = write(
        "site.yaml",
        "graph: site\ncollect:\n- rule: vhosts\n  kind: file\n  where: {labels: {role: web}}\n  \
         set: {path: \"/srv/{{ host }}/{{ name }}\"}\n  as: {name: \"{{ host }}-{{ name }}\"}\n",
    );
    let exports = write(
        "exports.json",
        r#"{"v":1,"exports":[
        {"from":"web1","kind":"file","name":"v","labels":{"role":"web"},"fields":{"content":"x"}},
        {"from":"web2","kind":"file","name":"../v","labels":{"role":"web"},"fields":{}},
        {"from":"db1","kind":"file","name":"d","labels":{"role":"db"},"fields":{}}]}"#,
    );
    let of_files = ["--exports", &exports, "--graph", &graph, "--on", "lb1"];
    let all = quorate(&[&["collect", "explain"][..], &of_files].concat());
    let wanted = "\
file[d] from db1: unmatched: the condition `labels.role` of rule vhosts is not met
file[v] from web1: claimed: file[web1-v]
file[../v] from web2: not applied: XC04 file[web2-../v] from web2 is rejected by rule `vhosts`: \
the template cannot insert \"../v\" into a path: the names `.` and `..` are not allowed
";
    assert_eq!((stdout(&all).as_str(), all.status.code()), (wanted, Some(0)), "{}", stderr(&all));
    let one = quorate(&[&["collect", "explain", "file[d]"][..], &of_files].concat());
    let wanted = "\
file[d] from db1: revision 0, channel default, auth no
  policy       allow (no policy rule matches)
  to           everybody
  rule vhosts  no: labels.role is \"db\", expected \"web\"
  unmatched    the condition `labels.role` of rule vhosts is not met
";
    assert_eq!(stdout(&one), wanted);
    let by_name = quorate(&[&["collect", "explain", "d"][..], &of_files].concat());
    assert_eq!(stdout(&by_name), wanted);
    let json = quorate(&[&["collect", "explain", "--json"][..], &of_files].concat());
    let said: serde_json::Value = serde_json::from_str(&stdout(&json)).unwrap();
    assert_eq!(said["exports"][1]["state"], "claimed");
    let none = quorate(&[&["collect", "explain", "file[x]"][..], &of_files].concat());
    assert_eq!(none.status.code(), Some(1));
    assert!(stderr(&none).contains("file[x] is not exported"), "{}", stderr(&none));
}

#[test]
fn closed_output_pipe_causes_no_panic() {
    let folder = tempfile::tempdir().expect("a folder");
    let wrong = folder.path().join("wrong.yaml");
    std::fs::write(&wrong, SIX_MISTAKES).expect("a file");
    let wrong = wrong.to_str().expect("a path");
    let good = folder.path().join("good.yaml");
    std::fs::write(&good, "graph: g\n").expect("a file");
    let good = good.to_str().expect("a path");
    for (args, code) in [
        (&["completions", "bash"][..], 0),
        (&["completions", "zsh"], 0),
        (&["check", good], 0),
        (&["check", wrong], 1),
        (&["check", "--json", wrong], 1),
        (&["schema"], 0),
        (&["graph", good], 0),
        (&["--help"], 0),
        (&["status", "--prefix", "/nowhere"], 1),
        (&["cluster", "status", "--prefix", "/nowhere"], 1),
        (&["run", "--tmp-prefix", "yaml", wrong], 1),
        (&["run", "--tmp-prefix", "yaml", "/nowhere"], 1),
    ] {
        // Creates a pipe whose read end is closed, so that each write to the pipe fails.
        let closed = || {
            let (reader, writer) = std::io::pipe().expect("a pipe");
            drop(reader);
            writer
        };
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(args).stdout(closed()).stderr(closed());
        let status = command.status().expect("the program starts");
        assert_eq!(status.code(), Some(code), "{args:?}");
    }
}
