//! Programs in mcl on one real agent: live values, reloads, and errors while running.

use std::fs;
use std::path::Path;

use nix::sys::signal::Signal;
use support::{Agent, PROGRAM, Said, Site, quorate, wait_for, wait_with};

const LANG: [&str; 2] = ["lang", "DIR/main.mcl"];
/// Counts its runs in the file `runs`.
const COUNTER: &str = r#"exec "count" { shell => "/bin/sh", cmd => "echo >>DIR/runs" }"#;

fn edit(site: &Site, lines: &[&str]) {
    let imports =
        ["datetime", "deploy", "fmt", "local", "os", "sys"].map(|it| format!("import {it:?}"));
    site.write("main.mcl", &format!("{}\n{}", lines.join("\n"), imports.join("\n")));
}

fn program(lines: &[&str]) -> Site {
    let site = Site::new();
    edit(&site, lines);
    site
}

fn gets(site: &Site, agent: &Agent, name: &str, text: &str) {
    let what = || format!("{name} is {text:?}, not {:?}\n{}", site.read(name), agent.log());
    wait_with(what, || (site.read(name)? == text).then_some(()));
    agent.until(|status| status.converged);
}

#[test]
fn lost_file_keeps_the_result_and_holds_up_the_purge() {
    let site = Site::new();
    fs::create_dir_all(site.path("roles/a")).unwrap();
    site.write(
        "roles/a/role.mcl",
        "import \"os\"\nfile \"DIR/d/f\" { content => os.readfile(\"DIR/in\") }",
    );
    let purge = "{name: DIR/d/, state: exists, recurse: true, purge: true}";
    site.write(
        "site.yaml",
        &format!("language: 3\ngraph: g\nroles: [a]\nresources: {{file: [{purge}]}}"),
    );
    site.write("in", "one");
    let mut agent = site.agent(&["yaml", "DIR/site.yaml"]);
    gets(&site, &agent, "d/f", "one");
    fs::remove_file(site.path("in")).unwrap();
    agent.until(|status| status.graph.stale.concat().contains("role.mcl:2: os.readfile("));
    fs::remove_file(site.path("d/f")).unwrap();
    gets(&site, &agent, "d/f", "one");

    agent.stop(Signal::SIGTERM);
    fs::write(site.path("d/stray"), "").unwrap();
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    agent.until(|status| status.converged);
    site.ask(&["status"]).says("role.mcl:2: os.readfile(");
    assert_eq!(["d/f", "d/stray"].map(|name| site.read(name).is_some()), [true; 2]);
    site.write("in", "two");
    gets(&site, &agent, "d/f", "two");
    wait_for("the purge", || site.read("d/stray").is_none().then_some(()));
}

#[test]
fn command_starts_once_and_ends_with_its_call() {
    let call = r#"$line = os.system("echo $$ >>DIR/pids; echo a; echo b; exec sleep 600")"#;
    let site = program(&[call, r#"file "DIR/f" { content => $line }"#]);
    for command in ["check", "graph"] {
        quorate(&[command, &site.fill("DIR")]).exits(0);
    }
    assert_eq!(site.read("pids"), None);
    let agent = site.agent(&LANG);
    gets(&site, &agent, "f", "b");
    edit(&site, &[call, r#"file "DIR/f" { content => $line + $line }"#]);
    gets(&site, &agent, "f", "bb");
    let pid: u32 = site.read("pids").unwrap().trim().parse().expect("one start");
    let is_running = || Path::new(&format!("/proc/{pid}")).exists();
    assert!(is_running());
    edit(&site, &[]);
    wait_for("the end of the command", || (!is_running()).then_some(()));
}

#[test]
fn old_graph_runs_while_an_edit_waits_or_fails() {
    let site = program(&[COUNTER]);
    let agent = site.agent(&LANG);
    gets(&site, &agent, "runs", "\n");
    let slow = r#"$line = os.system("until cat DIR/in; do sleep 0.05; done")"#;
    edit(&site, &[COUNTER, slow, r#"file "DIR/f" { content => $line }"#]);
    agent.until(|status| !status.converged && status.waits_for.concat().contains("os.system"));
    site.write("in", "late");
    gets(&site, &agent, "f", "late");
    edit(&site, &[COUNTER, r#"noop os.system("exit 3") {}"#]);
    let status = agent.until(|status| status.graph.stale.concat().contains("without a line"));
    assert_eq!((status.resources.len(), site.read("runs").unwrap().len()), (2, 1));
}

#[test]
fn file_that_moves_into_a_waiting_role_is_not_purged() {
    let site = Site::new();
    let graph = |more: &str| {
        let purge = "{name: DIR/d/, state: exists, recurse: true, purge: true}";
        let files = format!("resources: {{file: [{purge}, {more}]}}");
        site.write("site.yaml", &format!("language: 3\ngraph: g\nroles: [a]\n{files}"));
    };
    fs::create_dir_all(site.path("roles/a")).unwrap();
    site.write("roles/a/role.mcl", COUNTER);
    graph("{name: DIR/d/data, state: exists}");
    let agent = site.agent(&["--no-watch", "yaml", "DIR/site.yaml"]);
    gets(&site, &agent, "d/data", "");
    fs::write(site.path("d/data"), "precious").unwrap();
    let moved = r#"import "os"
        file "DIR/d/data" { state => os.system("until cat DIR/in; do sleep 0.05; done") }"#;
    site.write("roles/a/role.mcl", &format!("{COUNTER}\n{moved}"));
    graph("{name: DIR/new, content: x}");
    agent.signal(Signal::SIGHUP);
    agent.until(|status| status.waits_for.concat().contains("role.mcl:3 has no answer"));
    site.write("in", "exists");
    gets(&site, &agent, "new", "x");
    assert_eq!(["d/data", "runs"].map(|name| site.read(name).unwrap()), ["precious", "\n"]);
}

#[test]
fn retry_starts_a_failed_command_again() {
    let site = program(&[r#"file "DIR/f" { content => os.system("cat DIR/in") }"#]);
    let agent = site.agent(&LANG);
    agent.until(|status| status.converged);
    site.write("in", "now");
    site.ask(&["retry"]);
    gets(&site, &agent, "f", "now");
}

/// On a busy machine, the agent can converge before it notices that the file is gone.
// tier: full
#[test]
fn kept_result_is_no_success() {
    let site = program(&[r#"exec os.readfile("DIR/in") { cmd => "rm DIR/in" }"#]);
    site.write("in", "a");
    let mut agent = site.agent(&["--converged-timeout", "2", "lang", "DIR"]);
    assert_eq!(agent.exit_code(), 5, "{}", agent.log());
}

#[test]
fn links_and_files_of_the_program_are_followed() {
    let site = program(&[
        r#"$live = os.readfile("DIR/link")"#,
        r#"file "DIR/f" { content => $live + deploy.readfile("/own") }"#,
    ]);
    std::os::unix::fs::symlink(site.write("target", "a"), site.path("link")).unwrap();
    site.write("own", "1");
    let agent = site.agent(&["lang", "DIR"]);
    gets(&site, &agent, "f", "a1");
    site.write("target", "b");
    gets(&site, &agent, "f", "b1");
    site.write("own", "2");
    gets(&site, &agent, "f", "b2");
    site.write("target", &"x".repeat((1 << 20) + 1));
    agent.until(|status| status.graph.stale.concat().contains("larger than 1 MiB"));
}

#[test]
fn equal_results_do_not_delay_convergence() {
    let site = program(&[
        "noop datetime.weekday(datetime.now()) {}",
        r#"panic(datetime.print(0) != "1970-01-01 09:00:00 +0900 JST")"#,
        r#"panic(sys.getenv("TZ") != sys.env()["TZ"] or sys.hasenv("NO_SUCH"))"#,
        r#"panic(os.expand_home("~root/x") != os.home("root") + "x" or os.user_exists("no one"))"#,
        r#"panic(not os.file_exists("DIR") or os.file_exists("DIR/main.mcl/x"))"#,
        "panic(sys.uptime() < 0 or sys.load()->x15 < 0.0 or sys.cpu_count() < 1)",
        r#"file local.vardir("a/") + "f" { content => "kept" }"#,
    ]);
    let mut agent =
        site.agent_with(Some(("TZ", "JST-9")), &["--converged-timeout", "3", "lang", "DIR"]);
    assert_eq!(agent.exit_code(), 0, "{}", agent.log());
    assert_eq!(fs::read_to_string(site.state().join("mcl/a/f")).unwrap(), "kept");
}

#[test]
fn downloads_and_lone_deploys_name_the_next_step() {
    let site = program(&[COUNTER]);
    let file = site.fill("DIR/main.mcl");
    quorate(&["run", "--tmp-prefix", "lang", "--download", &file])
        .says("--download is not supported");
    site.ask(&["deploy", &file]).exits(1).says("site/roles/main/role.mcl");
}

#[test]
fn yaml_and_streams_are_no_programs() {
    let site = Site::new();
    let yaml = site.write("site.yaml", "graph: g\n");
    for (path, advice) in
        [(yaml.to_str().unwrap(), "use `quorate run yaml`"), ("-", "save it as a file")]
    {
        quorate(&["run", "--tmp-prefix", "lang", path]).says(advice);
    }
}

#[test]
fn graph_files_stay_yaml_whatever_their_names() {
    let site = Site::new();
    for (command, name) in
        [("check", "main.mcl"), ("run --tmp-prefix --converged-timeout 0", "lang")]
    {
        site.write(name, "graph: yaml\n");
        Said::run(PROGRAM.command().current_dir(site.folder()).args(command.split(' ')).arg(name))
            .exits(0);
    }
}
