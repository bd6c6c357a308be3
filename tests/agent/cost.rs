//! Measures the system calls, file descriptors and wake-ups that an agent needs for many resources.
//! `cargo xtask bench engine --only idle` measures its memory.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use support::{Agent, PROGRAM, Site, wait_for};

/// A graph of this many files in `DIR/target`.
fn files(n: usize) -> String {
    let mut text = "graph: cost\nresources:\n  file:\n".to_owned();
    for at in 0..n {
        let line = format!("{at:08} {}", "x".repeat(90));
        write!(
            text,
            "  - name: f{at}\n    path: DIR/target/f{at}\n    mode: '0644'\n    content: \
             \"{line}\\n\"\n"
        )
        .expect("writing to a string cannot fail");
    }
    text
}

/// Starts an agent that manages `n` files, and waits until the agent is idle.
fn at_rest(site: &Site, n: usize) -> Agent {
    std::fs::create_dir(site.path("target")).expect("a folder");
    site.write("site.yaml", &files(n));
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    agent.status_where("all is applied", |status| status.converged && status.resources.len() == n);
    let mut before = None;
    wait_for("the agent becomes idle", || {
        // The agent counts as idle once it has not woken up for 100 ms.
        std::thread::sleep(Duration::from_millis(100));
        let now = Some(switches(agent.pid()));
        (std::mem::replace(&mut before, now.clone()) == now).then_some(())
    });
    agent
}

fn process(id: i32) -> PathBuf {
    PathBuf::from(format!("/proc/{id}"))
}

/// The number on the line that starts with `name` in a `/proc` file.
fn number(file: &Path, name: &str) -> u64 {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    let first = line.and_then(|line| line.split_whitespace().next());
    first.and_then(|word| word.parse().ok()).unwrap_or(0)
}

/// The voluntary context switches of each thread of a process.
fn switches(id: i32) -> BTreeMap<PathBuf, u64> {
    let mut counts = BTreeMap::new();
    for thread in std::fs::read_dir(process(id).join("task")).expect("a process") {
        let status = thread.expect("a thread").path().join("status");
        let count = number(&status, "voluntary_ctxt_switches:");
        counts.insert(status, count);
    }
    counts
}

/// The wake-ups between two readings of [`switches`]. `None` if a thread has started or ended,
/// because an idle thread takes its count with it when it ends.
fn wake_ups(before: &BTreeMap<PathBuf, u64>, after: &BTreeMap<PathBuf, u64>) -> Option<u64> {
    if !before.keys().eq(after.keys()) {
        return None;
    }
    after.values().zip(before.values()).map(|(after, before)| after.checked_sub(*before)).sum()
}

/// Selects the system calls to count. A call is counted if it takes a file name, changes a file's
/// mode, or syncs to disk. Other calls are not counted, because their number depends on timing.
const COUNTED: &str = "trace=%file,fchmod,fsync,fdatasync,syncfs";

/// Whether to skip a test because strace is missing, or may not trace.
fn no_strace() -> bool {
    let trial = Command::new("strace").arg("true").output();
    let missing = !trial.is_ok_and(|trial| trial.status.success());
    if missing {
        support::skip("some tests need strace");
    }
    missing
}

/// Runs an agent under strace. The agent applies `site.yaml` once. Writes the trace to the file
/// `trace`.
fn traced(site: &Site, options: &[&str], trace: &str, flags: &[&str]) -> Output {
    let mut strace = Command::new("strace");
    strace.args(["-f", "-q"]).args(options).arg("-o").arg(site.path(trace)).arg(PROGRAM).arg("run");
    strace.args(["--hostname", "h1", "--no-watch", "--converged-timeout", "0"]).args(flags);
    strace.arg("--prefix").arg(site.path("state")).arg("yaml").arg(site.path("site.yaml"));
    strace.output().expect("strace runs")
}

/// Counts the system calls of two agent runs. The first run creates `n` files, and the second
/// changes nothing.
fn calls(n: usize) -> [u64; 2] {
    let site = Site::apart();
    std::fs::create_dir(site.path("target")).expect("a folder");
    site.write("site.yaml", &files(n));
    ["apply", "again"].map(|phase| {
        let output = traced(&site, &["-e", COUNTED], phase, &[]);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let target = site.path("target");
        // Each mount on this machine makes the agent renew the watches of all parent directories.
        // Other tests start containers, so calls with other absolute paths are left out.
        let is_about_files = |line: &&str| {
            let path = Path::new(line.split('"').nth(1).unwrap_or_default());
            let is_below = path.starts_with(&target) && (path != target || line.contains("open"));
            line.contains('(') && !line.contains("resumed>") && (path.is_relative() || is_below)
        };
        site.read(phase).expect("a trace").lines().filter(is_about_files).count() as u64
    })
}

// tier: full
#[test]
#[ignore = "needs strace"]
fn file_needs_at_most_five_system_calls() {
    if no_strace() {
        return;
    }
    let (few, many) = (calls(100), calls(400));
    // The phase `apply` creates the files. Each file needs five system calls:
    // - Two calls open the directory and look up the target.
    // - Three calls open a temporary file, read its mode, and rename the file to the target.
    //
    // The phase `again` only checks the files. Each file needs three system calls: open the
    // directory, look up the target, and open the target.
    for (phase, most, at) in [("apply", 5.2, 0), ("again", 3.2, 1)] {
        let each = (many[at] as f64 - few[at] as f64) / 300.0;
        assert!(each >= 2.0, "{phase}: the trace was not understood");
        assert!(each <= most, "{phase}: {each:.1} a file ({} then {})", few[at], many[at]);
    }
}

/// Creates a test directory and its graph. The graph manages two subdirectories on the same file
/// system. Each subdirectory has `n` files.
fn two_folders(n: usize) -> Site {
    let site = Site::apart();
    let mut text = "graph: durable\nresources:\n  file:\n".to_owned();
    for folder in ["one", "two"] {
        writeln!(text, "  - name: DIR/{folder}/\n    state: exists")
            .expect("a string takes everything");
        for at in 0..n {
            writeln!(text, "  - name: DIR/{folder}/f{at}\n    content: '{at}'")
                .expect("a string takes everything");
        }
    }
    site.write("site.yaml", &text);
    site
}

#[test]
#[ignore = "needs strace"]
fn durable_agent_syncs_file_system_once() {
    if no_strace() {
        return;
    }
    let site = two_folders(50);
    let edit = "graph: durable\nresources:\n  file:\n  - name: DIR/one/f0\n    content: new\n";
    for (flags, graph, calls) in [
        (&[][..], None, 0),
        // Unchanged files are synced too, because an earlier agent may not have synced them.
        (&["--durable"], None, 1),
        (&["--durable"], Some(edit), 1),
        (&["--durable", "--noop"], None, 0),
    ] {
        graph.map(|graph| site.write("site.yaml", graph));
        let output = traced(&site, &["-e", "trace=syncfs"], "trace", flags);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let trace = site.read("trace").expect("a trace");
        let done = trace.matches("syncfs(").count();
        assert_eq!(done, calls, "{flags:?}: {trace}");
    }
    assert_eq!(site.read("one/f0").as_deref(), Some("new"));
}

#[test]
#[ignore = "needs strace"]
fn durable_agent_never_converges_on_failing_disk() {
    if no_strace() {
        return;
    }
    let fails = ["-e", "trace=syncfs", "-e", "inject=syncfs:error=EIO"];
    let output = traced(&two_folders(2), &fails, "trace", &["--durable"]);
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains("a power failure could lose changes"), "{said}");
    assert!(!said.contains(" converged\n"), "{said}");
}

#[test]
#[ignore = "needs strace"]
fn crash_leaves_no_copied_directory_private() {
    if no_strace() {
        return;
    }
    let site = Site::new();
    std::fs::create_dir_all(site.path("from/inner")).unwrap();
    let copy = "{name: DIR/to/, source: DIR/from/, recurse: true}";
    site.write("site.yaml", &format!("graph: g\nresources: {{file: [{copy}]}}"));

    // The agent dies between the creation of the second directory and its final mode.
    let killed = traced(&site, &["-e", "inject=/chmod:signal=KILL:when=2"], "trace", &[]);
    assert!(!killed.status.success() && site.path("to/inner").exists());
    let mut agent = site.agent(&["--converged-timeout", "0", "yaml", "DIR/site.yaml"]);
    assert_eq!(agent.exit_code(), 0, "{}", agent.log());

    let mode = |name| site.path(name).metadata().unwrap().permissions();
    assert_eq!(mode("to/inner"), mode("from/inner"));
}

mod timing {
    use super::*;

    // tier: long
    #[test]
    #[ignore = "slow"]
    fn idle_agent_with_1000_files_stays_asleep() {
        let site = Site::apart();
        let agent = at_rest(&site, 1000);
        let handles = std::fs::read_dir(process(agent.pid()).join("fd")).expect("a process");
        let targets = handles.filter_map(|handle| std::fs::read_link(handle.ok()?.path()).ok());
        let instances = targets.filter(|to| to == Path::new("anon_inode:inotify")).count();
        assert_eq!(instances, 1);
        // The agent also watches the parent directories, so it wakes up when other tests create
        // files there. Retry until one measurement has few wake-ups. An agent that polls would fail
        // every measurement.
        wait_for("three seconds with at most 10 wake-ups", || {
            let before = switches(agent.pid());
            std::thread::sleep(Duration::from_secs(3));
            wake_ups(&before, &switches(agent.pid())).filter(|count| *count <= 10)
        });
    }
}
