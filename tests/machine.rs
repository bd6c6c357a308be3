//! Unusual machines: mounted files, other programs that write managed files, a restrictive umask,
//! unprivileged users, and killed agents.

mod support;

use std::io::Write as _;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use nix::sys::signal::Signal;
use support::process::Process;
use support::{PROGRAM, Site, state_of, wait_for};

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
    wait_for(10, "it is found by its name", status);
    killed.stop(Signal::SIGKILL).expect("the agent exits");
    assert_eq!(temporary(&site).len(), 1);
    let mut next = start();
    wait_for(10, "it is found by its name", status);
    assert_eq!(temporary(&site).len(), 1, "the killed agent's directory is removed");
    assert!(next.stop(Signal::SIGTERM).expect("the agent exits").success());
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
        let status = agent.status_where(10, "it waits", |one| state_of(one, &id) == "failed");
        assert!(status["resources"].to_string().contains(why), "{status}");
        assert!(agent.log().contains(why), "{}", agent.log());
    }
    agent.signal(Signal::SIGTERM);
    assert!(agent.end(10).success());
}

#[test]
fn truncated_file_heals_and_contested_file_is_reported() {
    let site = Site::new();
    site.write("site.yaml", "graph: g\nresources:\n  file:\n  - {name: DIR/f, content: right}\n");
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    let right = || site.read("f").filter(|text| text == "right").map(drop);
    wait_for(10, "it is made", right);
    nix::unistd::truncate(&site.path("f"), 2).unwrap();
    wait_for(10, "it is whole again", right);
    for _ in 0..12 {
        std::fs::write(site.path("f"), "wrong").unwrap();
        wait_for(10, "it is right again", right);
    }
    let times = |one: &serde_json::Value| one["resources"][0]["changed_back"].as_u64();
    agent.status_where(10, "the report of the conflict", |one| {
        times(one).is_some_and(|times| times >= 10)
    });
    let reports = agent.log().matches("had to be corrected 10 times").count();
    assert_eq!(reports, 1, "{}", agent.log());
}

/// This test runs only as root, because it mounts a file.
#[test]
fn mounted_file_is_kept_after_changes_through_other_path() {
    if !root() {
        return;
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
    wait_for(10, "the line is in the mounted file", there);
    let mut engine = std::fs::File::create(site.path("engine")).unwrap();
    engine.write_all(b"127.0.0.1 localhost\n").unwrap();
    drop(engine);
    wait_for(10, "the line is restored without a directory event", there);
}

/// This test runs only as root, because the agent must start a command as the user `nobody`.
#[test]
fn command_runs_as_user_without_access_to_agent_directory() {
    if !root() {
        return;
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
