//! Checks that a mistake in the command line never makes an agent delete a managed or collected
//! file. Each case omits, changes, empties or adds an option. The options to add are taken from
//! `quorate run --help`.
//!
//! `QUORATE_OPTIONS=0..500` runs the first 500 cases, which take about half a second each.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

use nix::sys::signal::Signal;
use support::host::{Host, numbers};
use support::{Agent, PROGRAM, wait_with};

/// A graph that sets `purge: true` on a directory. The agent removes everything from that directory
/// except managed and collected files.
const GRAPH: &str = "graph: g\nresources:\n  file:\n  - name: DIR/here/\n    state: exists\n    \
    recurse: true\n    purge: true\n  - name: DIR/here/own\n    content: own\n  - name: \
    \"@@self\"\n    path: /x/self\n    content: self\n";
const RULES: &str = "collect:\n- {rule: all, kind: file, into: DIR/here/}\n";
const EXPORT: &str = "graph: e
resources:
  file:
  - name: \"@@other\"
    path: /x/other
    content: other
";
/// The number of cases that run in parallel. It can be high, because the agents mostly wait.
const AT_ONCE: usize = 12;
/// The number of test cases to run if `QUORATE_OPTIONS` is not set.
const USUAL: usize = 12;
/// How long each agent runs, in seconds. That gives the agent enough time to decide which files to
/// purge.
const DECIDES: &str = "9";

#[derive(Clone, Copy, Debug)]
enum State {
    Member,
    Client,
    Alone,
}

/// A mistake in the options that an agent is started with.
#[derive(Clone, Debug)]
enum Wrong {
    Missing(String),
    Empty(String),
    Changed(String),
    Added(String, Option<&'static str>),
    /// All options except `--hostname` are missing, as if the service lost its environment file.
    /// The agent still finds its state directory through the variable `STATE_DIRECTORY`.
    AllMissing,
}

/// The host under test. The test restarts this host's agent with a mistake in the command line. In
/// some test cases, the host collects a file from a second host.
struct Site {
    host: Host,
    words: Vec<String>,
    wanted: Vec<&'static str>,
    other: Option<(Host, Agent)>,
}

impl Site {
    /// Runs the host's agent until all expected files exist, and then stops the agent. If `apart`
    /// is true, the collect rules are in a separate file. Otherwise, they are in the graph.
    fn new(state: State, apart: bool) -> Site {
        let host = Host::new("h1");
        let fill = |text: &str| text.replace("DIR", &host.folder().display().to_string());
        let file = |name: &str, text: &str| {
            let path = host.folder().join(name);
            fs::write(&path, fill(text)).expect("a file");
            path.display().to_string()
        };
        let graph = file("site.yaml", &if apart { GRAPH.into() } else { [GRAPH, RULES].concat() });
        let rules = file("rules.yaml", RULES);
        let prefix = host.state().display().to_string();
        let alone = ["--hostname", "h1", "--prefix", &prefix].map(str::to_owned);
        let mut other = None;
        let mut words = match state {
            State::Alone => alone.to_vec(),
            State::Member => host.words_for(&[], &[]),
            State::Client => {
                let founder = Host::new("h2");
                let agent =
                    founder.start_with(&founder.words_for(&[], &["yaml", &export(&founder)]));
                let seeds = ["--seeds".to_owned(), founder.client_url(), "--no-server".to_owned()];
                other = Some((founder, agent));
                [alone.as_slice(), &seeds].concat()
            }
        };
        if apart {
            words.extend(["--collect".to_owned(), rules]);
        }
        words.extend(["yaml".to_owned(), graph]);
        let mut agent = host.start_with(&words);
        if let State::Member = state {
            let exporter = Host::new("h2");
            let agent = exporter.client(&[&host], &["yaml", &export(&exporter)]);
            other = Some((exporter, agent));
        }
        let wanted = match state {
            State::Alone => vec!["own", "self"],
            State::Member | State::Client => vec!["own", "self", "other"],
        };
        let site = Site { host, words, wanted, other };
        wait_with(|| agent.log(), || site.missing().is_empty().then_some(()));
        agent.stop(Signal::SIGTERM);
        site
    }

    /// The files that are missing or changed.
    fn missing(&self) -> Vec<&'static str> {
        let there = |name: &&&str| {
            let text = fs::read_to_string(self.host.folder().join("here").join(name));
            text.is_ok_and(|text| text == **name)
        };
        self.wanted.iter().filter(|name| !there(name)).copied().collect()
    }

    /// Starts the agent with the mistake `wrong` in its options, and waits until it exits.
    fn run(&self, wrong: &Wrong) {
        let folder = tempfile::tempdir().expect("a folder");
        let mut words = ["--max-runtime".to_owned(), DECIDES.to_owned()].to_vec();
        words.extend(spoil(&self.words, wrong));
        let mut command: Command = self.host.command(&words);
        let state = match wrong {
            Wrong::AllMissing => self.host.state(),
            _ => folder.path().join("state"),
        };
        command.env("STATE_DIRECTORY", state).env("HOME", folder.path());
        let mut agent = self.host.spawn(command);
        agent.end();
        let missing = self.missing();
        assert!(missing.is_empty(), "{wrong:?} deleted {missing:?}: {}", agent.log());
    }
}

fn export(host: &Host) -> String {
    let path: PathBuf = host.folder().join("export.yaml");
    fs::write(&path, EXPORT).expect("a file");
    path.display().to_string()
}

/// Returns the command line with one mistake in its options. The graph stays the last argument.
fn spoil(words: &[String], wrong: &Wrong) -> Vec<String> {
    let graph = words.len() - 2;
    let (options, graph) = words.split_at(graph);
    let at = |flag: &String| options.iter().position(|word| word == flag).expect("it is there");
    let takes = |at: usize| options.get(at + 1).is_some_and(|next| !next.starts_with("--"));
    let mut options = options.to_vec();
    match wrong {
        // Drop all options except `--hostname`. That option stays because the agent must keep its
        // name. A real agent can get its name from the machine, but a test agent needs this option.
        Wrong::AllMissing => options.truncate(2),
        Wrong::Missing(flag) => {
            let at = at(flag);
            options.drain(at..=at + usize::from(takes(at)));
        }
        Wrong::Empty(flag) => options[at(flag) + 1] = String::new(),
        Wrong::Changed(flag) => {
            let value = &mut options[at(flag) + 1];
            *value = match value.parse::<u64>() {
                Ok(number) => (number + 1).to_string(),
                // Appending `1` gives a different port, name or directory.
                Err(_) => value.clone() + "1",
            };
        }
        Wrong::Added(flag, value) => {
            options.push(flag.clone());
            options.extend(value.map(str::to_owned));
        }
    }
    [&options[..], graph].concat()
}

/// Lists the mistakes to test: missing, empty, changed and added options. The parameter `words` is
/// the correct command line.
fn wrongs(words: &[String]) -> Vec<Wrong> {
    let options = &words[..words.len() - 2];
    let mut all = vec![Wrong::AllMissing];
    for (at, flag) in options.iter().enumerate().filter(|(_, word)| word.starts_with("--")) {
        all.push(Wrong::Missing(flag.clone()));
        if options.get(at + 1).is_some_and(|next| !next.starts_with("--")) {
            all.extend([Wrong::Empty(flag.clone()), Wrong::Changed(flag.clone())]);
        }
    }
    let help = Command::new(PROGRAM).args(["run", "--help"]).output().expect("help");
    let help = String::from_utf8(help.stdout).expect("text");
    let entries =
        help.lines().filter(|line| line.starts_with("  -") || line.starts_with("      --"));
    let named = entries.filter_map(|line| {
        let flag = line.trim_start().split(", ").find(|part| part.starts_with("--"))?;
        Some(flag.split_once(' ').map_or((flag, ""), |(flag, value)| (flag, value)))
    });
    for (flag, value) in named.filter(|(flag, _)| !options.iter().any(|word| word == flag)) {
        let value = match value {
            _ if ["--help", "--max-runtime"].contains(&flag) => continue,
            "" => None,
            "<URL>" => Some("http://127.0.0.1:9"),
            "<WHAT>" => Some("leave"),
            "<FILE>" | "<DIR>" => Some("/dev/null"),
            _ => Some("3"),
        };
        all.push(Wrong::Added(flag.to_owned(), value));
    }
    all
}

// tier: repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs etcd"]
fn wrong_options_never_delete_files() {
    let runs = numbers("QUORATE_OPTIONS", || {
        // Take every 31st case. This sample covers members, clients and standalone agents, each
        // with different options.
        (0..support::scaled(USUAL / 2, USUAL)).map(|n| n * 31).collect()
    });
    let next = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..AT_ONCE.min(runs.len()) {
            scope.spawn(|| {
                while let Some(run) = runs.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let state = [State::Member, State::Client, State::Alone][run % 3];
                    let site = Site::new(state, run / 3 % 2 == 1);
                    let all = wrongs(&site.words);
                    let wrong = &all[run / 6 % all.len()];
                    println!("run {run}: {state:?}, {wrong:?}");
                    site.run(wrong);
                    drop(site.other);
                }
            });
        }
    });
}
