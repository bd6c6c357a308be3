//! Tests the retries that a running agent makes without `meta.retry`.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::{Arc, mpsc};
use std::time::{Duration, UNIX_EPOCH};

use quorate_engine::scheduler::{Command, Engine, Event, Options, Timestamp};
use quorate_kinds::kind::{Outcome, Pace};
use support::{Agent, Site, State, StatusExt};

/// A file whose directory is missing. With `poll`, no event reports the arrival of the directory.
fn unwatched(more_meta: &str) -> String {
    format!(
        "graph: g\nresources:\n  file:\n  \
         - {{name: f, path: DIR/d/f, content: x, meta: {{poll: 9999, {more_meta}}}}}\n"
    )
}

fn start(site: &Site, graph: &str, flags: &[&str]) -> Agent {
    let file = site.write("site.yaml", graph);
    site.agent(&[flags, &["yaml", file.to_str().expect("a path in UTF-8")]].concat())
}

fn await_failure(agent: &Agent, id: &str, has_retry: bool) {
    agent.until(|status| {
        status.is(id, State::Failed)
            && status.resource(id).expect("a resource").next_retry_ms.is_some() == has_retry
    });
}

#[test]
fn failed_file_counts_as_failed_until_a_retry_succeeds() {
    let site = Site::new();
    let agent = start(&site, &unwatched(""), &[]);
    await_failure(&agent, "file[f]", true);
    site.ask(&["status"]).exits(1).says("1 failed");

    std::fs::create_dir(site.path("d")).unwrap();
    agent.until(|status| status.is("file[f]", State::Ok));
    assert_eq!(site.read("d/f").unwrap(), "x");
    assert_eq!(agent.log().matches("file[f] failed").count(), 1, "{}", agent.log());
}

#[test]
fn explicit_retry_wins_until_it_is_removed() {
    let site = Site::new();
    let agent = start(&site, &unwatched("retry: 0"), &[]);
    let status = agent.until(|status| status.is("file[f]", State::Failed));
    assert_eq!(status.resources[0].next_retry_ms, None);

    site.write("site.yaml", &unwatched(""));
    await_failure(&agent, "file[f]", true);
    site.write("site.yaml", &unwatched("retry: 2, delay: 999999"));
    agent.until(|status| status.resources[0].retries_left == Some(2));
}

#[test]
fn retry_of_zero_wins_over_an_equal_declaration() {
    let site = Site::new();
    let graph = "language: 3\ngraph: g\nresources:\n  file:
  - {name: DIR/d/f, content: x}
  - {name: DIR/d/f, content: x, meta: {retry: 0}}\n";
    let status = start(&site, graph, &[]).until(|status| !status.errors().is_empty());
    assert_eq!(status.resources[0].next_retry_ms, None);
}

#[test]
fn single_run_makes_no_default_retry() {
    let site = Site::new();
    let agent = start(&site, &unwatched(""), &["--converged-timeout", "9999"]);
    let status = agent.until(|status| status.is("file[f]", State::Failed));
    assert_eq!(status.resources[0].next_retry_ms, None);
}

#[test]
fn commands_and_rejected_content_are_not_retried() {
    let site = Site::new();
    let graph = "graph: g\nresources:
  exec: [{name: e, cmd: 'false'}]
  file:
  - {name: alone, path: DIR/a, content: x, validate: 'false %s'}
  - {name: in-place, path: DIR/b, content: x, validate: 'false'}
  - {name: unwritten, path: DIR/d/c, content: x, validate: 'true %s'}\n";
    let agent = start(&site, graph, &[]);
    for id in ["exec[e]", "file[alone]", "validate[false]"] {
        let status = agent.until(|status| status.is(id, State::Failed));
        assert_eq!(status.resource(id).unwrap().next_retry_ms, None, "{id}");
    }
    await_failure(&agent, "file[unwritten]", true);
}

#[test]
fn wrong_checksum_waits_long_unless_an_operator_asks() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/a", server.local_addr().unwrap());
    let (served, downloads) = mpsc::channel();
    std::thread::spawn(move || {
        for mut stream in server.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            served.send(()).unwrap();
            drop(stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\nx"));
        }
    });

    for (kind, name) in [("file", "DIR/f"), ("archive", "DIR/d/")] {
        let site = Site::new();
        let fields = format!("path: {name}, url: '{url}', sha256: {}", "a".repeat(64));
        let graph = format!("graph: g\nresources: {{{kind}: [{{name: a, {fields}}}]}}");
        let started_ms = UNIX_EPOCH.elapsed().unwrap().as_millis();
        let agent = start(&site, &graph, &[]);
        let status = agent.until(|status| {
            status.resources.iter().any(|resource| resource.next_retry_ms.is_some())
        });

        let due_ms = status.resources[0].next_retry_ms.unwrap();
        assert!(u128::from(due_ms) >= started_ms + 59_000, "{kind}");
        assert_eq!(downloads.try_iter().count(), 1, "{kind}");
        site.ask(&["retry"]).exits(0);
        downloads.recv_timeout(Duration::from_secs(50)).expect("the agent tries at once");
    }
}

/// Ends the run that `commands` start.
fn finish(engine: &mut Engine, now: Timestamp, commands: &[Command], error: Option<String>) {
    let started = commands.iter().find(|command| matches!(command, Command::Run { .. }));
    let Some(Command::Run { vertex, run, .. }) = started.cloned() else { panic!("{commands:?}") };
    engine.allow_default_retry(&vertex, Pace::Quick);
    let result = error.map_or(Ok(Outcome::Unchanged), Err);
    engine.step(now, Event::Finished { vertex, run, result, sent: Default::default() });
}

#[test]
fn running_retry_changes_no_state_and_its_pauses_grow() {
    let text =
        "graph: g\nresources: {file: [{name: /d/, state: exists}, {name: /d/f, content: x}]}";
    let program = quorate::yaml::parse(text).0.unwrap();
    let graph = quorate::graph::compile(&program, &[]).unwrap().graph;
    let mut engine = Engine::new(Options { converged_after: Some(Duration::ZERO) });
    let mut now = Timestamp::default();
    let mut commands = Vec::new();
    for command in engine.step(now, Event::Graph(Arc::new(graph))) {
        if let Command::Watch(vertex) = command {
            commands.extend(engine.step(now, Event::Watching { vertex, error: None }));
        }
    }

    let mut pauses = Vec::new();
    for attempt in 0..8 {
        finish(&mut engine, now, &commands, Some(format!("attempt {attempt}")));
        let waiting = engine.summary();
        assert_eq!((waiting.failed.len(), waiting.blocked.len()), (1, 1));
        let due = engine.vertices().find_map(|view| view.retry).unwrap().at;
        pauses.push((due.0 - now.0).as_secs());
        now = due;
        commands = engine.step(now, Event::Due);
        assert_eq!((engine.summary(), engine.bad()), (waiting, 2));
        assert!(engine.is_converged());
    }
    assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 60, 60]);

    finish(&mut engine, now, &commands, None);
    assert_eq!((engine.bad(), engine.summary().running), (0, 1));
    assert!(!engine.is_converged());
}
