//! Tests that agents on this machine can export resources to each other. The first agent runs a
//! real etcd.
//!
//! Needs the etcd program, like `tests/etcd.rs`.

use support::etcd::{etcd, ports};
use support::{Agent, PROGRAM, Site, State, StatusExt, wait_for};

/// Starts a cluster of these hosts. Each runs the graph `NAME.yaml` from the test folder `site`.
/// The first host runs etcd.
fn cluster(site: &Site, names: &[&str]) -> Vec<Agent> {
    let [client, peer] = [ports(1), ports(1)].map(|port| format!("http://127.0.0.1:{port}"));
    let first = ["--ideal-cluster-size", "1", "--client-urls", &client, "--server-urls", &peer];
    let others = ["--seeds", &client, "--no-server"];
    let start = |(at, name): (usize, &&str)| {
        let [state, graph, log] =
            ["state", "yaml", "log"].map(|ending| site.path(&format!("{name}.{ending}")));
        let mut command = PROGRAM.command();
        command.args(["run", "--hostname", name, "--prefix"]).arg(&state);
        command.args(if at == 0 { &first[..] } else { &others }).arg("yaml").arg(graph);
        command.env("QUORATE_ETCD", etcd());
        Agent::spawn(command, state, log)
    };
    names.iter().enumerate().map(start).collect()
}

fn holds(site: &Site, host: &str, name: &str, text: &str) {
    wait_for(&format!("{name} holds {text:?}"), || {
        let log = || site.read(&format!("{host}.log")).unwrap_or_default();
        let ended = log().contains("error: ");
        assert!(!ended, "{}", log());
        site.read(name).filter(|found| found == text)
    });
}

#[test]
#[ignore = "needs etcd"]
fn exported_files_reach_all_hosts_and_local_ones_stay() {
    let site = Site::new();
    let hosts = ["a", "b", "c"];
    for host in hosts {
        std::fs::create_dir(site.path(host)).expect("a directory");
        let file = |mark: &str, name: &str| {
            let name = format!("{name}{host}");
            format!("  - {{name: '{mark}{name}', path: DIR/{host}/{name}, content: {name}}}\n")
        };
        let files = [file("", "f1"), file("", "f2"), file("@@", "f3"), file("@@", "f4")].concat();
        site.write(
            &format!("{host}.yaml"),
            &format!(
                "graph: g\nresources:\n  file:\n{files}collect:\n- {{kind: file, pattern: \
                 DIR/{host}/}}\n"
            ),
        );
    }
    let _running = cluster(&site, &hosts);
    for host in hosts {
        for from in hosts {
            for name in [format!("f3{from}"), format!("f4{from}")] {
                holds(&site, host, &format!("{host}/{name}"), &name);
            }
        }
        for name in [format!("f1{host}"), format!("f2{host}")] {
            holds(&site, host, &format!("{host}/{name}"), &name);
        }
        let there = std::fs::read_dir(site.path(host)).expect("a directory").count();
        assert_eq!(there, 8, "six from everywhere and two of its own in {host}");
    }
}

#[test]
#[ignore = "needs etcd"]
fn empty_pattern_keeps_path_of_exporting_host() {
    let site = Site::new();
    let file = "  file:\n  - {name: '@@f3', path: DIR/f3, content: three}\n";
    let collect = "collect:\n- {kind: file, pattern: ''}\n";
    site.write("a.yaml", &format!("graph: g\nresources:\n{file}{collect}"));
    site.write("b.yaml", &format!("graph: g\nresources:\n  noop:\n  - name: n\n{collect}"));
    let agents = cluster(&site, &["a", "b"]);
    holds(&site, "a", "f3", "three");
    for agent in &agents {
        agent.until(|status| status.is("file[f3]", State::Ok));
    }
    std::fs::remove_file(site.path("f3")).expect("it was there");
    holds(&site, "b", "f3", "three");
}

// tier: full
#[test]
fn collected_file_fails_until_its_directory_exists() {
    std::thread::scope(|scope| {
        for letter in ["A", "B", "C", "D", "E"] {
            scope.spawn(move || shipped(letter));
        }
    });
}

/// Runs an example from mgmt, the tool that quorate is modelled on. The example exports a file and
/// collects it into a directory. The example has a mistake: no resource creates that directory. The
/// `file` resource must keep failing until the test adds the missing resource.
fn shipped(letter: &str) {
    let graph = |more: &str| {
        format!(
            "graph: g\nresources:\n  file:\n  - {{name: '@@file{letter}', path: \
            DIR/mgmt/f{letter}, \
             content: from {letter}, state: exists}}\n{more}collect:\n- {{kind: file, pattern: \
             DIR/mgmt/}}\n"
        )
    };
    let site = Site::new();
    site.write("site.yaml", &graph(""));
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    let id = format!("file[file{letter}]");
    let failed = |generation: u64| {
        agent.status_where(&format!("{id} fails"), |one| {
            let newer = one.graph.generation >= generation;
            newer && one.is(&id, State::Failed)
        })
    };
    let status = failed(1);
    assert!(status.errors().contains(&site.fill("DIR/mgmt")), "{status:?}");
    for round in 0..3 {
        let generation = agent.status().graph.generation;
        site.write("site.yaml", &graph(&format!("  noop:\n  - name: n{round}\n")));
        failed(generation + 1);
    }
    let directory = "  - {name: directory, path: DIR/mgmt/, state: exists}\n";
    site.write("site.yaml", &graph(directory));
    let name = format!("mgmt/f{letter}");
    let wanted = format!("from {letter}");
    wait_for(&name, || site.read(&name).filter(|text| *text == wanted));
    assert!(!site.path("mgmt/mgmt").exists(), "the directory was not collected into itself");
}
