//! Tests hostile graph files. The commands `quorate check` and `quorate run` must reject each file
//! with a message. An agent that is already running must do the same. `--long` also checks the
//! time and the memory that this takes.

use std::fs::File;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::{Command, Output};

use nix::sys::signal::Signal;
use nix::sys::stat::Mode;
use support::{PROGRAM, Site, State, Status, StatusExt, wait_for};

/// A malicious input that replaces the graph file.
struct Hostile {
    name: &'static str,
    /// Creates the input at this path.
    make: fn(&Path),
    /// Part of the expected error message.
    said: &'static str,
}

fn write(path: &Path, text: impl AsRef<[u8]>) {
    std::fs::write(path, text).expect("a file");
}

/// A "billion laughs" file: thirty levels of lists with ten aliases each.
fn laughs(path: &Path) {
    let mut text = String::from("graph: g\ncomment:\n  l0: &l0 [a, a, a, a, a, a, a, a, a, a]\n");
    for level in 1..30 {
        let below = vec![format!("*l{}", level - 1); 10].join(", ");
        text.push_str(&format!("  l{level}: &l{level} [{below}]\n"));
    }
    write(path, text);
}

/// A "billion laughs" variant with few aliases, each of which copies a long text.
fn long_laughs(path: &Path) {
    let mut text = format!(
        "graph: g\nresources:\n  file:\n  - &a {{name: /x, content: {}}}\n",
        "x".repeat(1 << 20)
    );
    for number in 0..20_000 {
        text.push_str(&format!("  - {{<<: *a, name: /x{number}}}\n"));
    }
    write(path, text);
}

fn nested_with(path: &Path, open: &str, close: &str) {
    let depth = 10_000;
    write(path, format!("graph: g\ncomment: {}x{}\n", open.repeat(depth), close.repeat(depth)));
}

fn sparse(path: &Path) {
    File::create(path).and_then(|file| file.set_len(200 << 20)).expect("a sparse file");
}

fn link(path: &Path, target: &str) {
    std::os::unix::fs::symlink(target, path).expect("a link");
}

/// Very long names. Comparing them for a "did you mean" hint would take far too much time.
fn long_names(path: &Path) {
    let long = "a".repeat(1 << 20);
    write(
        path,
        format!(
            "graph: g\nresources:\n  noop:\n  - name: {long}b\nedges:\n- from: {{kind: noop, name: \
            {long}c}}\n  to: {{kind: noop, name: {long}d}}\n"
        ),
    );
}

/// A cycle of 20,000 resources.
fn long_ring(path: &Path) {
    let count = 20_000;
    let mut text = String::from("graph: g\nresources:\n  noop:\n");
    (0..count).for_each(|n| text.push_str(&format!("  - name: n{n}\n")));
    text.push_str("edges:\n");
    for from in 0..count {
        let to = (from + 1) % count;
        let ends = format!("from: {{kind: noop, name: n{from}}}, to: {{kind: noop, name: n{to}}}");
        text.push_str(&format!("- {{{ends}}}\n"));
    }
    write(path, text);
}

/// A path that is too long for the kernel. If the agent accepted this path, it would have to watch
/// each of the million directories in it.
fn long_path(path: &Path) {
    let long = "/a".repeat(1 << 20);
    write(path, format!("graph: g\nresources:\n  exec:\n  - {{name: e, creates: {long}}}\n"));
}

static ALL: [Hostile; 21] = [
    Hostile { name: "billion laughs", make: laughs, said: "values after the aliases are expanded" },
    Hostile {
        name: "copies of a text",
        make: long_laughs,
        said: "of text after the aliases are expanded",
    },
    Hostile { name: "200 MB", make: sparse, said: "larger than 32 MiB" },
    Hostile {
        name: "10,000 lists in lists",
        make: |path| nested_with(path, "[", "]"),
        said: "nested deeper than 64",
    },
    Hostile {
        name: "10,000 maps in maps",
        make: |path| nested_with(path, "{a: ", "}"),
        said: "nested deeper than 64",
    },
    Hostile {
        name: "10,000 items in items",
        make: |path| write(path, format!("graph: g\ncomment:\n  {}x\n", "- ".repeat(10_000))),
        said: "nested deeper than 64",
    },
    Hostile {
        name: "10,000 lists that do not end",
        make: |path| nested_with(path, "[", ""),
        said: "nested deeper than 64",
    },
    Hostile {
        name: "not UTF-8",
        make: |path| write(path, b"graph: g\ncomment: \xff\xfe\n"),
        said: "line 2 is not UTF-8",
    },
    Hostile {
        name: "broken UTF-16",
        make: |path| write(path, b"\xff\xfeg\0r\0a\0p\0h\0:\0 \0g\0\n\0\0\xd8"),
        said: "line 2 is not UTF-8",
    },
    Hostile {
        name: "a pipe",
        make: |path| nix::unistd::mkfifo(path, Mode::S_IRWXU).expect("a pipe"),
        said: "a pipe",
    },
    Hostile {
        name: "a directory",
        make: |path| std::fs::create_dir(path).expect("a directory"),
        said: "a directory",
    },
    Hostile {
        name: "a socket",
        make: |path| drop(UnixListener::bind(path).expect("a socket")),
        said: "a socket",
    },
    Hostile { name: "/dev/zero", make: |path| link(path, "/dev/zero"), said: "a device" },
    Hostile { name: "a link to itself", make: |path| link(path, "site.yaml"), said: "symbolic" },
    Hostile { name: "nothing", make: |path| link(path, "gone"), said: "No such file" },
    Hostile { name: "no text", make: |path| write(path, ""), said: "the file is empty" },
    Hostile {
        name: "16 MiB of line breaks",
        make: |path| write(path, "\n".repeat(16 << 20)),
        said: "the file is empty",
    },
    Hostile { name: "NUL bytes", make: |path| write(path, vec![0; 1 << 20]), said: "NUL byte" },
    Hostile { name: "names of a megabyte", make: long_names, said: "is not declared" },
    Hostile { name: "a path of 2 MiB", make: long_path, said: "the limit is 4095" },
    Hostile { name: "a ring of 20,000", make: long_ring, said: "dependency cycle" },
];

/// The inputs that take seconds to read.
const LARGE: [&str; 4] =
    ["copies of a text", "16 MiB of line breaks", "names of a megabyte", "a ring of 20,000"];

/// The inputs for an agent. It has the reader of `check`, so only a long run repeats [`LARGE`].
fn for_an_agent() -> impl Iterator<Item = &'static Hostile> {
    ALL.iter().filter(|hostile| !LARGE.contains(&hostile.name))
}

fn put(site: &Site, hostile: &Hostile) {
    let draft = site.path("draft");
    (hostile.make)(&draft);
    std::fs::rename(&draft, site.path("site.yaml")).expect("it takes the file's place");
}

/// Runs the program to its end.
fn answer(words: &[&str]) -> Output {
    PROGRAM.command().args(words).output().expect("the program starts")
}

fn is_refused(hostile: &Hostile, output: &Output) {
    let name = hostile.name;
    let said = String::from_utf8_lossy(&output.stderr);
    let shown: String = said.chars().take(2_000).collect();
    assert_eq!(output.status.code(), Some(1), "{name}: {shown}");
    assert!(said.contains("site.yaml") && said.contains(hostile.said), "{name}: {shown}");
    assert!(!said.contains("panicked"), "{name}: {shown}");
    assert!(said.len() < 200_000, "{name}: {} bytes of output", said.len());
}

fn check_rejects(hostile: &Hostile) {
    let site = Site::new();
    put(&site, hostile);
    is_refused(hostile, &answer(&["check", &site.fill("DIR/site.yaml")]));
}

#[test]
#[ignore = "slow"]
fn check_rejects_hostile_files() {
    ALL.iter().for_each(check_rejects);
}

fn run_rejects(hostile: &Hostile) {
    let site = Site::new();
    put(&site, hostile);
    let (state, file) = (site.fill("DIR/state"), site.fill("DIR/site.yaml"));
    let words = ["run", "--hostname", "h1", "--prefix", &state, "yaml", &file];
    is_refused(hostile, &answer(&words));
    assert!(!site.path("state").exists(), "{}", hostile.name);
}

#[test]
fn run_rejects_hostile_files_before_start() {
    for_an_agent().for_each(run_rejects);
}

const GOOD: &str = "graph: good\nresources:\n  file:\n  - name: DIR/f\n    content: x\n";

#[test]
fn running_agent_keeps_its_graph_after_hostile_edits() {
    running_agent_rejects(for_an_agent());
}

fn running_agent_rejects(edits: impl Iterator<Item = &'static Hostile>) {
    let site = Site::new();
    site.write("site.yaml", GOOD);
    let mut agent = site.agent(&["yaml", "DIR/site.yaml"]);
    let right = || site.read("f").filter(|text| text == "x");
    wait_for("the file is made", right);
    for hostile in edits {
        let name = hostile.name;
        // Remove the graph file first. One of the inputs is a directory, and a directory cannot be
        // renamed over a file.
        std::fs::remove_file(site.path("site.yaml")).expect("the file goes");
        put(&site, hostile);
        let error = |status: &Status| {
            let error = status.graph.error.as_deref().unwrap_or_default();
            error.contains("site.yaml") && error.contains(hostile.said)
        };
        let status = agent.status_where(&format!("{name}: it is refused"), error);
        assert_eq!(status.graph.name.as_deref(), Some("good"), "{name}");
        std::fs::remove_file(site.path("f")).expect("the managed file goes");
        wait_for(&format!("{name}: the old graph still heals"), right);
        if std::fs::remove_dir(site.path("site.yaml")).is_err() {
            std::fs::remove_file(site.path("site.yaml")).expect("it goes");
        }
        site.write("site.yaml", GOOD);
        agent.status_where(&format!("{name}: the good file is back"), |one| {
            one.graph.error.is_none() && one.is(&site.fill("file[DIR/f]"), State::Ok)
        });
    }
    assert!(!agent.log().contains("panicked"), "{}", agent.log());
    agent.signal(Signal::SIGTERM);
    assert_eq!(agent.end().code(), Some(0));
}

#[test]
#[ignore = "slow"]
fn longest_possible_chain_is_accepted() {
    let site = Site::new();
    let count = 50_000;
    let mut text = String::from("graph: g\nedges:\n");
    for from in 1..count {
        let to = from + 1;
        let ends = format!("from: {{kind: noop, name: {from}}}, to: {{kind: noop, name: {to}}}");
        text.push_str(&format!("- {{{ends}}}\n"));
    }
    text.push_str("resources:\n  noop:\n");
    (1..=count).for_each(|number| text.push_str(&format!("  - {{name: {number}}}\n")));
    site.write("site.yaml", &text);
    let output = Command::new(PROGRAM).args(["check", &site.fill("DIR/site.yaml")]).output();
    let output = output.expect("the program starts");
    let said = String::from_utf8_lossy(&output.stderr);
    // The file must be accepted. If it were rejected as too large, the long chain of edges would
    // never be checked.
    assert_eq!(output.status.code(), Some(0), "{said:.2000}");
}

mod timing {
    use nix::sys::resource::{UsageWho, getrusage};
    use support::{assert_within, timed};

    use super::*;

    /// The limit for the peak memory of a process, in KiB. An agent that manages one file needs a
    /// tenth of it. The rest is room for a few copies of the largest graph file.
    const MEMORY_MAX_KIB: i64 = 256 << 10;

    // tier: long
    #[test]
    #[ignore = "slow"]
    fn hostile_files_take_at_most_256_mib() {
        let assert_small = |what: &str| {
            let kib = getrusage(UsageWho::RUSAGE_CHILDREN).expect("the kernel counts").max_rss();
            assert!(kib < MEMORY_MAX_KIB, "{what}: {kib} KiB");
        };
        support::process::isolated(|| {
            for hostile in &ALL {
                check_rejects(hostile);
                run_rejects(hostile);
                assert_small(hostile.name);
            }
            running_agent_rejects(ALL.iter());
            assert_small("the running agent");
        });
    }

    // tier: long
    #[test]
    #[ignore = "slow"]
    fn check_rejects_each_hostile_file_within_30_seconds() {
        for hostile in &ALL {
            let site = Site::new();
            put(&site, hostile);
            let (_, took) = timed(|| answer(&["check", &site.fill("DIR/site.yaml")]));
            assert_within(30, hostile.name, took);
        }
    }
}
