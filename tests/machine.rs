//! Unusual machines: mounted files, other programs that write managed files, a restrictive umask,
//! unprivileged users, and killed agents.

use std::io::Write as _;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use nix::sys::signal::Signal;
use support::process::Process;
use support::{PROGRAM, Site, State, Status, StatusExt, wait_for};

/// Runs the given shell commands, and then starts an agent from the same shell. Waits until the
/// agent exits.
fn run_after(site: &Site, before: &str, words: &[&str]) -> Output {
    let mut shell = Command::new("/bin/sh");
    shell.arg("-c").arg(format!("{before} exec \"$0\" run \"$@\"")).arg(PROGRAM).args(words);
    shell.arg(site.path("site.yaml")).env("TMPDIR", site.path("")).stdin(Stdio::null());
    shell.output().expect("a shell")
}

fn root() -> bool {
    nix::unistd::geteuid().is_root()
}

fn mode(path: &Path) -> u32 {
    std::fs::metadata(path).expect("it is there").mode() & 0o7777
}

#[test]
fn file_mode_ignores_umask_of_the_shell() {
    if !std::fs::read_to_string("/proc/self/status").unwrap().contains("Umask:") {
        return support::skip("one test needs a kernel that shows the umask in /proc");
    }
    for mask in ["022", "077"] {
        let site = Site::new();
        let text = "graph: g\nresources:\n  file:\n  - {name: DIR/d/, state: exists}\n  \
            - {name: DIR/d/f, content: x}\n";
        site.write("site.yaml", text);
        let words = ["--tmp-prefix", "--converged-timeout", "0", "yaml"];
        let ended = run_after(&site, &format!("umask {mask};"), &words);
        assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
        assert_eq!([mode(&site.path("d")), mode(&site.path("d/f"))], [0o755, 0o644], "{mask}");
    }
}

/// The temporary state directories of agents.
fn temporary(site: &Site) -> Vec<PathBuf> {
    let entries =
        std::fs::read_dir(site.path("")).into_iter().flatten().flatten().map(|one| one.path());
    let named = |path: &PathBuf| {
        path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"quorate-"))
    };
    entries.filter(named).collect()
}

#[test]
fn temporary_state_is_removed_even_after_a_kill() {
    let site = Site::new();
    site.write("site.yaml", "graph: g\nresources:\n  password:\n  - name: p\n");
    let start = || {
        let mut command = Command::new(PROGRAM);
        command
            .args(["run", "--hostname", "h7", "--tmp-prefix", "yaml"])
            .arg(site.path("site.yaml"));
        command.env("TMPDIR", site.path("")).stderr(Stdio::null());
        Process::start(&mut command)
    };
    let status = || {
        let mut command = Command::new(PROGRAM);
        command.args(["status", "--hostname", "h7"]).env("TMPDIR", site.path(""));
        command.output().unwrap().status.success().then_some(())
    };
    let mut killed = start();
    wait_for("it is found by its name", status);
    killed.stop(Signal::SIGKILL);
    assert_eq!(temporary(&site).len(), 1);
    let mut next = start();
    wait_for("it is found by its name", status);
    assert_eq!(temporary(&site).len(), 1, "the killed agent's directory is removed");
    assert!(next.stop(Signal::SIGTERM).success());
    assert_eq!(temporary(&site), [""; 0].map(PathBuf::from));
}

#[test]
fn receiving_resource_explains_unusable_output() {
    let site = Site::new();
    site.write(
        "site.yaml",
        "graph: g\nresources:\n  exec:\n  \
         - {name: latin, cmd: \"printf 'caf\\\\351'\", shell: /bin/sh}\n  \
         - {name: long, cmd: seq 20000}\n  line:\n  \
         - {name: DIR/a, recv: {content: {kind: exec, name: latin, key: stdout}}}\n  \
         - {name: DIR/b, recv: {content: {kind: exec, name: long, key: stdout}}}\n",
    );
    let mut agent = site.agent(&["yaml", "DIR/site.yaml"]);
    for (name, why) in [("a", "is not UTF-8 text"), ("b", "is longer than 64 KiB")] {
        let id = site.fill(&format!("line[DIR/{name}]"));
        let status = agent.status_where("it waits", |one| one.is(&id, State::Failed));
        assert!(status.errors().contains(why), "{status:?}");
        assert!(agent.log().contains(why), "{}", agent.log());
    }
    agent.signal(Signal::SIGTERM);
    assert!(agent.end().success());
}

#[test]
fn truncated_file_heals_and_contested_file_is_reported() {
    let site = Site::new();
    site.write("site.yaml", "graph: g\nresources:\n  file:\n  - {name: DIR/f, content: right}\n");
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    let right = || site.read("f").filter(|text| text == "right").map(drop);
    wait_for("it is made", right);
    nix::unistd::truncate(&site.path("f"), 2).unwrap();
    wait_for("it is whole again", right);
    for _ in 0..12 {
        std::fs::write(site.path("f"), "wrong").unwrap();
        wait_for("it is right again", right);
    }
    let times = |status: &Status| status.resources[0].changed_back;
    agent.status_where("the report of the conflict", |one| {
        times(one).is_some_and(|times| times >= 10)
    });
    let reports = agent.log().matches("had to be corrected 10 times").count();
    assert_eq!(reports, 1, "{}", agent.log());
}

/// This test runs only as root, because it mounts a file.
#[test]
#[ignore = "needs root"]
fn mounted_file_is_kept_after_changes_through_other_path() {
    if !root() {
        return support::skip("some tests need root");
    }
    let site = Site::new();
    std::fs::create_dir(site.path("etc")).unwrap();
    for name in ["etc/hosts", "engine"] {
        std::fs::write(site.path(name), "127.0.0.1 localhost\n").unwrap();
    }
    let text = "graph: g\nresources:\n  line:\n  - {name: DIR/etc/hosts, content: 10.0.0.7 db}\n";
    site.write("site.yaml", text);
    let script = site.fill(
        "mount --bind DIR/engine DIR/etc/hosts && \
         exec \"$0\" run --prefix DIR/state yaml DIR/site.yaml",
    );
    let mut agent = Command::new("unshare");
    agent.args(["-m", "sh", "-c", &script]).arg(PROGRAM).stderr(Stdio::null());
    let _agent = Process::start(&mut agent);
    let there = || site.read("engine").filter(|text| text.ends_with("10.0.0.7 db\n")).map(drop);
    wait_for("the line is in the mounted file", there);
    let mut engine = std::fs::File::create(site.path("engine")).unwrap();
    engine.write_all(b"127.0.0.1 localhost\n").unwrap();
    drop(engine);
    wait_for("the line is restored without a directory event", there);
}

/// This test runs only as root, because the agent must start a command as the user `nobody`.
#[test]
#[ignore = "needs root"]
fn command_runs_as_user_without_access_to_agent_directory() {
    if !root() {
        return support::skip("some tests need root");
    }
    let site = Site::new();
    std::fs::set_permissions(site.path(""), PermissionsExt::from_mode(0o755)).unwrap();
    std::fs::create_dir(site.path("closed")).unwrap();
    std::fs::set_permissions(site.path("closed"), PermissionsExt::from_mode(0o700)).unwrap();
    site.write(
        "site.yaml",
        "graph: g\nresources:\n  exec:\n  - name: x\n    \
         cmd: find DIR/site.yaml -exec true {} ;\n    user: nobody\n",
    );
    let words = ["--tmp-prefix", "--converged-timeout", "0", "yaml"];
    let ended = run_after(&site, &site.fill("cd DIR/closed;"), &words);
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
}

/// This test runs only as root, because it mounts directories and a file.
#[test]
#[ignore = "needs root"]
fn watches_follow_mounts() {
    if !root() {
        return support::skip("some tests need root");
    }
    let site = Site::new();
    std::fs::create_dir(site.path("data")).unwrap();
    std::os::unix::fs::symlink("data", site.path("link")).unwrap();
    let text = "graph: g\nresources:\n  file:\n  - {name: DIR/link/f, content: x}\n  \
        - {name: DIR/single, content: x}\n";
    site.write("site.yaml", text);
    let mut command = Command::new("unshare");
    command.arg("-m").arg(PROGRAM).args(["run", "--prefix"]).arg(site.state());
    command.arg("yaml").arg(site.path("site.yaml"));
    let agent = site.spawn(command);
    agent.until(|status| status.converged);
    for (change, kept) in [
        ("mount -t tmpfs none DIR/data", "data/f"),
        ("rm DIR/data/f", "data/f"),
        ("rm DIR/data/f; umount -l DIR/data; rm DIR/data/f", "data/f"),
        ("echo y >DIR/other; mount --bind DIR/other DIR/single", "other"),
        ("echo y >DIR/other", "other"),
    ] {
        let mut shell = Command::new("nsenter");
        shell.args(["-m", "-t", &agent.pid().to_string(), "sh", "-ec", &site.fill(change)]);
        assert!(shell.status().unwrap().success(), "{change}");
        let path = format!("/proc/{}/root{}", agent.pid(), site.path(kept).display());
        wait_for(change, || std::fs::read(&path).ok().filter(|content| content == b"x"));
    }
}

#[test]
fn service_hides_itself_from_commands_and_asks_for_time() {
    let site = Site::new();
    let systemd = std::os::unix::net::UnixDatagram::bind(site.path("notify")).unwrap();
    systemd.set_read_timeout(Some(support::DEADLINE)).unwrap();
    let cmd = format!("env >DIR/env; {PROGRAM} status --json >DIR/status; mv DIR/status DIR/seen");
    let text = format!("graph: g\nresources:\n  exec: [{{name: x, shell: /bin/sh, cmd: '{cmd}'}}]");
    let mut command = Command::new(PROGRAM);
    command.arg("run").arg(site.write("site.yaml", &text)).env_clear();
    command.env("PATH", "/usr/bin:/bin").env("INVOCATION_ID", "1").env("PROXY", "p");
    command.env("NOTIFY_SOCKET", site.path("notify")).env("STATE_DIRECTORY", site.state());
    command.env("QUORATE_SEED", "http://127.0.0.1:1");
    let mut agent = site.spawn(command);
    let seen = wait_for("the command has run", || site.read("seen"));
    assert_eq!(serde_json::from_str::<Status>(&seen).unwrap().pid, agent.status().pid);
    let variables = site.read("env").unwrap();
    let has = |name: &str| variables.lines().any(|line| line.starts_with(&format!("{name}=")));
    let names = ["HOME", "PROXY", "INVOCATION_ID", "STATE_DIRECTORY"];
    assert_eq!(names.map(has), [true, true, false, false], "{variables}");
    assert!(agent.log().contains("QUORATE_SEED; did you mean QUORATE_SEEDS?"), "{}", agent.log());
    assert_eq!(agent.stop(Signal::SIGTERM), 0);
    let mut message = [0; 256];
    while !message.starts_with(b"EXTEND_TIMEOUT_USEC=") {
        systemd.recv(&mut message).unwrap();
    }
}

#[test]
fn many_commands_run_at_once_with_a_low_limit_on_files() {
    let site = Site::new();
    // Each command waits for a lock that the test holds until all of them have started.
    let lock = std::fs::File::create(site.path("lock")).unwrap();
    lock.lock().unwrap();
    let exec = |n| format!("  - {{name: 'ulimit -n >DIR/{n}; flock DIR/lock true', shell: sh}}\n");
    let all: String = (0..60).map(exec).collect();
    site.write("site.yaml", &format!("graph: g\nresources:\n  exec:\n{all}"));
    let mut shell = Command::new("/bin/sh");
    let script = "ulimit -S -n 128; exec \"$0\" run --prefix DIR/state -t 0 DIR/site.yaml";
    shell.arg("-c").arg(site.fill(script)).arg(PROGRAM);
    let mut agent = site.spawn(shell);
    let limit = |n: u32| site.read(&n.to_string()).filter(|text| !text.is_empty());
    let limits: Vec<String> = wait_for("all commands run", || (0..60).map(limit).collect());
    assert!(limits.contains(&"128\n".to_owned()), "{limits:?}");
    drop(lock);
    assert_eq!(agent.exit_code(), 0, "{}", agent.log());
}

/// Writes a graph in which a new file refreshes `cmd`, and returns the words that apply it once.
fn refreshing(site: &Site, cmd: &str) -> [&'static str; 4] {
    let text = format!(
        "graph: g\nresources:\n  file: [{{name: DIR/conf, content: x}}]\n  exec:\n  \
         - {{name: r, shell: /bin/sh, cmd: 'echo >>DIR/tries; {cmd}', refreshonly: true}}\n\
         edges:\n- {{from: {{kind: file, name: DIR/conf}}, to: {{kind: exec, name: r}}, \
         notify: true}}\n"
    );
    site.write("site.yaml", &text);
    ["--converged-timeout", "0", "yaml", "DIR/site.yaml"]
}

#[test]
fn failed_refresh_is_retried_after_a_kill_and_a_stop() {
    let site = Site::new();
    let once = refreshing(&site, "test -e DIR/repaired");
    let mut agent = site.agent(&once[2..]);
    agent.until(|status| status.is("exec[r]", State::Failed));
    agent.kill();
    assert_eq!(site.agent(&once).exit_code(), 5);
    site.write("repaired", "");
    assert_eq!([site.agent(&once).exit_code(), site.agent(&once).exit_code()], [0, 0]);
    assert_eq!(site.read("tries").unwrap().lines().count(), 3);
}

#[test]
fn refresh_that_ends_the_agent_is_not_repeated() {
    let site = Site::new();
    let once = refreshing(&site, "test -e DIR/repaired && kill -KILL $PPID");
    assert_eq!(site.agent(&once).exit_code(), 5);
    site.write("repaired", "");
    assert_eq!([site.agent(&once).exit_code(), site.agent(&once).exit_code()], [137, 0]);
}

/// As root, this test also runs the script as a user who may not enter its directory.
#[test]
fn script_beside_the_graph_file_runs() {
    let site = Site::new();
    std::fs::set_permissions(site.path(""), PermissionsExt::from_mode(0o700)).unwrap();
    let script = site.write("run.sh", "#!/bin/sh\ntest \"$1\" = 'a b' && ! read -r line\n");
    std::fs::set_permissions(script, PermissionsExt::from_mode(0o755)).unwrap();
    site.write("plain.sh", "true\n");
    let user = if root() { "nobody" } else { "''" };
    let text = format!(
        "graph: g\nresources:\n  exec:\n  - {{name: a, script: run.sh, args: [a b]}}\n  \
         - {{name: b, script: ./run.sh, args: [a b], user: {user}}}\n  \
         - {{name: c, script: plain.sh, shell: /bin/sh, user: {user}}}\n  \
         - {{name: d, script: plain.sh}}\n  - {{name: e, cmd: ./files/run.sh}}\n"
    );
    site.write("site.yaml", &text);
    let status = site.agent(&["yaml", "DIR/site.yaml"]).until(|status| status.converged);
    let wanted = "cannot execute the script `plain.sh`; make it executable, or name its \
        interpreter in `shell`\ncannot find the program `./files/run.sh` in the working directory; \
        to run a file of the deploy or beside the graph file, name it in `script` instead of `cmd`";
    assert_eq!(status.errors(), wanted);
}
