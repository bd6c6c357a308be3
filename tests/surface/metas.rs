//! Meta parameters: noop, limit, poll, retry and timeout.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use support::{Site, State, Status, StatusExt, wait_for};

use super::converged;

fn lines(site: &Site, name: &str) -> usize {
    site.read(name).unwrap_or_default().lines().count()
}

#[test]
fn file_with_noop_is_not_created() {
    let site = converged(
        "graph: g\nresources:\n  file:\n  - name: DIR/f\n    content: x\n    meta:\n      noop: \
         true\n",
    );
    assert_eq!(site.read("f"), None);
}

#[test]
fn noop_logs_a_planned_change_once() {
    let site = Site::new();
    site.write("f", "one");
    site.write(
        "site.yaml",
        "graph: g\nresources:\n  file:\n  - {name: DIR/f, content: x, meta: {noop: true}}\n",
    );
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    let file = site.fill("file[DIR/f]");
    let since = |status: &Status| status.resource(&file).map(|resource| resource.since_ms);
    let waits = |status: &Status| status.is(&file, State::WouldChange);
    let first = since(&agent.status_where("it is looked at", waits));
    std::fs::write(site.path("f"), "two").expect("a file");
    agent.status_where("it is looked at again", |now| waits(now) && since(now) != first);
    let log = agent.log();
    assert_eq!(log.matches("would change: content written").count(), 1, "{log}");
}

#[test]
fn destructive_command_with_noop_is_not_run() {
    let site = converged(
        "graph: g\nresources:\n  exec:\n  - name: destroy\n    shell: /bin/sh\n    cmd: echo \
         destroyed > DIR/destroyed\n    meta:\n      noop: true\n",
    );
    assert_eq!(site.read("destroyed"), None);
}

#[test]
fn infinite_limit_without_burst_is_no_limit() {
    let site = converged(
        "graph: g\nresources:\n  file:\n  - name: DIR/f\n    content: x\n    meta: {limit: .inf, \
         burst: 0}\n",
    );
    assert_eq!(site.read("f").as_deref(), Some("x"));
}

/// A command with three retries. It succeeds only if `DIR/good` exists.
const TRYING: &str = "graph: g\nresources:\n  exec:\n  - name: e\n    shell: /bin/sh\n    cmd: \
echo \
                      try >> DIR/tries; test -e DIR/good\n    meta: {retry: 3, delay: 400}\n";

#[test]
fn file_polled_each_second_can_converge() {
    let site = Site::new();
    site.write(
        "site.yaml",
        "graph: g\nresources:\n  file:\n  - {name: DIR/f, content: x, meta: {poll: 1}}\n",
    );
    let mut agent = site.agent(&["--converged-timeout", "1", "yaml", "DIR/site.yaml"]);
    assert_eq!(agent.end().code(), Some(0), "{}", agent.log());
}

#[test]
fn log_shows_exceeded_timeout() {
    let site = Site::new();
    site.write(
        "site.yaml",
        "graph: g\nresources:\n  exec:\n  - {name: slow, cmd: sleep 60, meta: {timeout: 300}}\n",
    );
    let mut agent = site.agent(&["--converged-timeout", "0", "yaml", "DIR/site.yaml"]);
    assert_eq!(agent.end().code(), Some(5), "{}", agent.log());
    let log = agent.log();
    assert!(
        log.contains("exec[slow] failed: the run exceeded its `meta.timeout` of 300 ms"),
        "{log}"
    );
}

#[test]
fn retry_sets_number_of_attempts_before_failure() {
    let site = Site::new();
    site.write("site.yaml", TRYING);
    let started = Instant::now();
    let mut agent = site.agent(&["--converged-timeout", "0", "yaml", "DIR/site.yaml"]);
    assert_eq!(agent.end().code(), Some(5), "{}", agent.log());
    assert_eq!(lines(&site, "tries"), 4);
    assert!(started.elapsed() >= Duration::from_millis(1_200), "{:?}", started.elapsed());
}

#[test]
fn retry_succeeds_after_cause_is_fixed() {
    let site = Site::new();
    site.write("site.yaml", &TRYING.replace("retry: 3", "retry: 300"));
    let mut agent = site.agent(&["--converged-timeout", "0", "yaml", "DIR/site.yaml"]);
    agent.status_where("the first attempt", |status| status.is("exec[e]", State::Failed));
    std::fs::write(site.path("good"), "").expect("a file");
    assert_eq!(agent.end().code(), Some(0), "{}", agent.log());
    assert!(lines(&site, "tries") >= 2, "{:?}", site.read("tries"));
}

#[test]
fn interrupt_ends_agent_that_waits_for_a_retry() {
    let site = Site::new();
    site.write(
        "site.yaml",
        "graph: g\nresources:\n  exec:\n  - name: bad\n    cmd: \"false\"\n    meta: {retry: 10, \
         delay: 3000000}\n  - name: behind\n    cmd: \"true\"\n  - name: aside\n    cmd: \"true\"\n\
         edges:\n- {from: {kind: exec, name: bad}, to: {kind: exec, name: behind}}\n",
    );
    let mut agent = site.agent(&["yaml", "DIR/site.yaml"]);
    agent.status_where("both branches reach their final state", |one| {
        one.is("exec[aside]", State::Ok) && one.errors().contains("code 1")
    });
    agent.signal(Signal::SIGINT);
    assert_eq!(agent.end().code(), Some(0), "{}", agent.log());
}

mod timing {
    use support::assert_within;

    use super::*;

    /// Changes a managed file and returns the time until it is restored.
    fn healed_after(site: &Site, name: &str) -> Duration {
        let started = Instant::now();
        std::fs::write(site.path(name), "spoilt").expect("a file");
        wait_for(&format!("{name} is healed"), || site.read(name).filter(|text| text == "x"));
        started.elapsed()
    }

    #[test]
    fn burst_heals_at_once_and_the_rest_one_by_one() {
        let site = Site::new();
        site.write(
            "site.yaml",
            "graph: g\nresources:\n  file:\n  - name: DIR/f\n    content: x\n    meta: {limit: 1, \
            burst: \
             5}\n",
        );
        let _agent = site.agent(&["yaml", "DIR/site.yaml"]);
        wait_for("it is made", || site.read("f").filter(|text| text == "x"));
        let first = healed_after(&site, "f");
        assert_within(1, "the first repair", first);
        // Damage the file eight more times. Each repair is one run of the resource. `burst: 5`
        // allows five runs without delay, including the repair above. After those, `limit: 1`
        // allows only one run per second.
        let rest: Duration = (0..8).map(|_| healed_after(&site, "f")).sum();
        assert!(rest >= Duration::from_secs(2), "{rest:?} for eight after a burst of five");
    }

    #[test]
    fn polled_file_heals_at_next_poll() {
        let site = Site::new();
        site.write(
            "site.yaml",
            "graph: g\nresources:\n  file:\n  - {name: DIR/slow, content: x, meta: {poll: 2}}\n  - \
            {name: \
             DIR/watched, content: x}\n  - {name: DIR/fast, content: x, meta: {poll: 1}}\n",
        );
        let _agent = site.agent(&["yaml", "DIR/site.yaml"]);
        for name in ["slow", "watched", "fast"] {
            wait_for("they are made", || site.read(name).filter(|text| text == "x"));
        }
        let watched = healed_after(&site, "watched");
        assert_within(1, "a watched file", watched);
        // Damage the file twice, and time only the second repair. The second damage happens right
        // after a poll, so its repair has to wait a whole poll interval.
        healed_after(&site, "slow");
        let slow = healed_after(&site, "slow");
        assert!(slow.as_secs() >= 1, "{slow:?} for a poll of 2 s");
        assert_within(4, "a poll of 2 s", slow);
        healed_after(&site, "fast");
        let fast = healed_after(&site, "fast");
        assert_within(2, "a poll of 1 s", fast.saturating_sub(slow / 8));
    }
}
