//! Tests the order and the duration of commands in graphs that are shaped like chains, diamonds and
//! fans.
//!
//! The graphs come from the examples of the mgmt project, but their commands sleep for less time.

use std::time::{Duration, Instant};

use support::Site;

/// The usual sleep time of a command in the test graphs, in milliseconds. In mgmt's examples, these
/// commands sleep for ten seconds.
const SLEEP: u32 = 500;

/// A test graph of shell commands that sleep. Each command writes its start time to the file
/// `NAME.start` and its end time to `NAME.end`.
pub(crate) struct Steps<'a> {
    /// The name of each command, and its sleep time in milliseconds.
    pub(crate) steps: &'a [(&'a str, u32)],
    /// Pairs of names: the first runs before the second.
    pub(crate) edges: &'a [(&'a str, &'a str)],
    /// Extra YAML lines for each step, indented by four spaces.
    pub(crate) more: &'a str,
    /// Sets of commands that must run at once. None of a set ends before all of it have started.
    pub(crate) together: &'a [&'a [&'a str]],
}

/// The times that were recorded during one run of a graph.
pub(crate) struct Done {
    site: Site,
    took: Duration,
}

impl Steps<'_> {
    pub(crate) fn graph(&self) -> String {
        let mut text = String::from("graph: steps\nresources:\n  exec:\n");
        for (name, millis) in self.steps {
            let seconds = f64::from(*millis) / 1_000.0;
            let others = self.together.iter().filter(|set| set.contains(name)).copied().flatten();
            let wait = |other| format!("until test -s DIR/{other}.start; do sleep 0.02; done; ");
            let waits: String = others.map(wait).collect();
            text.push_str(&format!(
                "  - name: {name}\n    shell: /bin/sh\n    cmd: date +%s%N > DIR/{name}.start; \
                 {waits}sleep {seconds}; date +%s%N > DIR/{name}.end\n{}",
                self.more
            ));
        }
        text.push_str("edges:\n");
        for (from, to) in self.edges {
            text.push_str(&format!(
                "- {{from: {{kind: exec, name: {from}}}, to: {{kind: exec, name: {to}}}}}\n"
            ));
        }
        text
    }

    /// Runs the graph to its end. The commands must run in the order that the edges require.
    pub(crate) fn run(&self, flags: &[&str]) -> Done {
        let site = Site::new();
        site.write("site.yaml", &self.graph());
        let started = Instant::now();
        let words = [&["--converged-timeout", "0"], flags, &["yaml", "DIR/site.yaml"]].concat();
        let mut agent = site.agent(&words);
        assert_eq!(agent.end().code(), Some(0), "{}", agent.log());
        let done = Done { site, took: started.elapsed() };
        for (from, to) in self.edges {
            assert!(done.end(from) <= done.start(to), "{from} before {to}");
        }
        done
    }

    /// The largest number of commands that ran at once.
    pub(crate) fn at_once(&self, done: &Done) -> usize {
        let sleeping = |at: u128| {
            let all = self.steps.iter();
            all.filter(|(name, _)| done.start(name) <= at && at < done.end(name)).count()
        };
        let starts = self.steps.iter().map(|(name, _)| done.start(name));
        starts.map(sleeping).max().unwrap_or(0)
    }
}

impl Done {
    fn moment(&self, file: &str) -> u128 {
        let text = self.site.read(file).unwrap_or_else(|| panic!("{file} was not written"));
        text.trim().parse().expect("nanoseconds")
    }

    fn start(&self, name: &str) -> u128 {
        self.moment(&format!("{name}.start"))
    }

    fn end(&self, name: &str) -> u128 {
        self.moment(&format!("{name}.end"))
    }

    /// Checks that two commands ran at the same time.
    fn beside(&self, one: &str, other: &str) {
        let both = self.start(one) < self.end(other) && self.start(other) < self.end(one);
        assert!(both, "{one} and {other} are not held up by each other");
    }

    /// Checks that the graph took at least as long as its critical path.
    pub(crate) fn took(&self, row: &str, path_millis: u32) {
        let path = Duration::from_millis(path_millis.into());
        assert!(self.took >= path, "{row}: {:?} for {path:?}", self.took);
    }
}

#[test]
fn chain_of_three_commands_runs_in_order() {
    let steps = Steps {
        steps: &[("one", SLEEP), ("two", SLEEP), ("three", SLEEP), ("alone", SLEEP)],
        edges: &[("one", "two"), ("two", "three")],
        more: "",
        together: &[&["one", "alone"]],
    };
    let done = steps.run(&[]);
    done.beside("one", "alone");
    done.took("exec1", 3 * SLEEP);
}

#[test]
fn chain_of_two_commands_runs_in_order() {
    let steps = Steps {
        steps: &[("one", SLEEP), ("two", SLEEP)],
        edges: &[("one", "two")],
        more: "",
        together: &[],
    };
    steps.run(&[]).took("exec1a", 2 * SLEEP);
}

#[test]
fn guard_runs_before_its_command() {
    let guard = "    ifshell: /bin/sh\n    ifcmd: date +%s%N > DIR/guard\n";
    let steps = Steps {
        steps: &[("one", SLEEP), ("two", SLEEP)],
        edges: &[("one", "two")],
        more: guard,
        together: &[],
    };
    let done = steps.run(&[]);
    assert!(done.moment("guard") <= done.start("two"), "the guard ran first");
    done.took("exec1b", 2 * SLEEP);
}

#[test]
fn both_sides_of_a_diamond_run_at_once() {
    let steps = Steps {
        steps: &[
            ("top", SLEEP),
            ("left", SLEEP),
            ("right", SLEEP),
            ("end", SLEEP),
            ("alone", SLEEP * 3 / 2),
        ],
        edges: &[("top", "left"), ("top", "right"), ("left", "end"), ("right", "end")],
        more: "",
        together: &[&["left", "right"], &["top", "alone"]],
    };
    let done = steps.run(&[]);
    done.beside("left", "right");
    done.beside("top", "alone");
    done.took("exec2", 3 * SLEEP);
}

/// A chain of three commands, and one independent command. Names such as `pkg10` suggest a package
/// or a service, but every step is an exec.
const NAMED: Steps<'_> = Steps {
    steps: &[("pkg10", SLEEP), ("svc10", SLEEP), ("exec10", SLEEP), ("pkg15", SLEEP * 3 / 2)],
    edges: &[("pkg10", "svc10"), ("svc10", "exec10")],
    more: "",
    together: &[&["pkg10", "pkg15"]],
};

#[test]
fn package_like_names_have_no_meaning() {
    let done = NAMED.run(&[]);
    done.beside("pkg10", "pkg15");
    done.took("exec3", 3 * SLEEP);
}

#[test]
fn semaphore_of_one_runs_one_command_at_a_time() {
    let steps = Steps { more: "    meta: {sema: ['mylock:1']}\n", together: &[], ..NAMED };
    let done = steps.run(&[]);
    assert_eq!(steps.at_once(&done), 1);
    done.took("exec3-sema", 3 * SLEEP + SLEEP * 3 / 2);
}

#[test]
fn resource_without_edges_does_not_delay_others() {
    let site = Site::new();
    let graph = "graph: g\nresources:\n  noop:\n  - name: aside\n  exec:\n  - name: e\n    \
                 shell: /bin/sh\n    cmd: sleep 0.5; echo done > DIR/done\n";
    site.write("site.yaml", graph);
    let mut agent = site.agent(&["--converged-timeout", "0", "yaml", "DIR/site.yaml"]);
    assert_eq!(agent.end().code(), Some(0), "{}", agent.log());
    assert!(site.read("done").is_some(), "the end was waited for");
}

#[test]
fn command_waits_for_all_three_predecessors() {
    let steps = Steps {
        steps: &[("a", SLEEP), ("b", SLEEP), ("c", SLEEP), ("end", SLEEP), ("alone", SLEEP)],
        edges: &[("a", "end"), ("b", "end"), ("c", "end")],
        more: "",
        together: &[&["a", "b", "c", "alone"]],
    };
    let done = steps.run(&[]);
    assert!(steps.at_once(&done) >= 4, "three commands and the separate one run at once");
    done.took("graph9", 2 * SLEEP);
}

/// Three commands run before one central command, and three more run after it. The command `alone`
/// has no edges.
const FANS: Steps<'_> = Steps {
    steps: &[
        ("a", SLEEP),
        ("b", SLEEP),
        ("c", SLEEP),
        ("middle", SLEEP),
        ("x", SLEEP),
        ("y", SLEEP),
        ("z", SLEEP),
        ("alone", SLEEP * 3 / 2),
    ],
    edges: &[
        ("a", "middle"),
        ("b", "middle"),
        ("c", "middle"),
        ("middle", "x"),
        ("middle", "y"),
        ("middle", "z"),
    ],
    more: "",
    together: &[&["x", "y", "z"]],
};

#[test]
fn fan_in_and_fan_out_run_in_three_steps() {
    let done = FANS.run(&[]);
    done.beside("x", "y");
    done.beside("y", "z");
    done.took("graph10", 3 * SLEEP);
}

#[test]
fn global_semaphore_limits_all_resources() {
    let steps = Steps { together: &[&["x", "y"]], ..FANS };
    let done = steps.run(&["--sema", "2"]);
    assert_eq!(steps.at_once(&done), 2);
    done.took("sema-1", 4 * SLEEP);
}

mod timing {
    use support::assert_within;

    use super::*;

    #[test]
    fn graph_takes_little_longer_than_its_critical_path() {
        let path = Duration::from_millis((3 * SLEEP).into());
        for (name, steps) in [("chain", NAMED), ("fans", FANS)] {
            assert_within(5, name, steps.run(&[]).took.saturating_sub(path));
        }
    }
}
