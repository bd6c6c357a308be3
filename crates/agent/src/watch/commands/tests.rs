//! Tests of watched commands with real processes, in temporary directories.

use std::fs;
use std::path::Path;

use nix::sys::signal::kill;
use nix::unistd::Pid;

use super::*;

const PATIENCE: Duration = Duration::from_secs(120);

fn shell(script: &str) -> Line {
    let args = vec!["-c".to_owned(), script.to_owned()];
    Line { program: "/bin/sh".to_owned(), args, ..Line::default() }
}

async fn next(receiver: &mut CommandEvents) -> WatchEvent {
    timeout(PATIENCE, receiver.recv()).await.unwrap()
}

/// How many events are queued and not yet read.
fn left(receiver: &CommandEvents) -> usize {
    receiver.queue.lock().len()
}

const fn event(id: u64) -> WatchEvent {
    WatchEvent { id, happened: true, error: None, unclosed: false }
}

/// An event that reports that the command is running. It does not report a change.
const fn runs(id: u64) -> WatchEvent {
    WatchEvent { id, happened: false, error: None, unclosed: false }
}

async fn condition(what: &str, holds: impl Fn() -> bool) {
    let wait = async {
        while !holds() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(PATIENCE, wait).await.unwrap_or_else(|_| panic!("not in time: {what}"));
}

fn pid_in(note: &Path) -> Option<Pid> {
    fs::read_to_string(note).ok()?.trim().parse().ok().map(Pid::from_raw)
}

/// Waits until the process is gone or is a zombie.
async fn gone(pid: Pid) {
    condition("the process is gone", || {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let state = stat.rsplit(')').next().unwrap_or_default().trim_start().chars().next();
        kill(pid, None).is_err() || state == Some('Z')
    })
    .await;
}

/// A shell with a child process. The shell writes the child's process ID to a file and waits.
fn family(dir: &Path) -> (Line, std::path::PathBuf) {
    let note = dir.join("pid");
    (shell(&format!("sleep 600 & echo $! > {}; wait", note.display())), note)
}

#[test]
fn only_complete_lines_with_text_are_found() {
    let cases = [
        (&["a\n"][..], &[true][..]),
        (&["\n", " \r\n", "\n\n"], &[false, false, false]),
        (&["a", "b", "\n", "\n"], &[false, false, true, false]),
        (&["\n\nx\n\n"], &[true]),
        (&["x\ny", "\n"], &[true, true]),
        (&[""], &[false]),
    ];
    for (parts, expected) in cases {
        let mut scan = Scan::default();
        let found: Vec<bool> = parts.iter().map(|part| scan.take(part.as_bytes())).collect();
        assert_eq!(found, expected, "{parts:?}");
    }
}

#[test]
fn pause_doubles_while_command_ends_at_once() {
    for clean in [true, false] {
        let mut pause = Duration::ZERO;
        for expected in [1, 2, 4, 8, 16, 32, 60, 60] {
            pause = pause_after(pause, Duration::ZERO, clean);
            assert_eq!(pause, Duration::from_secs(expected));
        }
        assert_eq!(pause_after(pause, PAUSE_MAX, clean), PAUSE_MIN);
    }
}

#[test]
fn late_success_resets_pause_but_late_failure_does_not() {
    let before = Duration::from_secs(8);
    assert_eq!(pause_after(before, PAUSE_MAX / 2, false), 2 * before);
    assert_eq!(pause_after(before, PAUSE_MAX / 2, true), PAUSE_MIN);
}

#[tokio::test]
async fn lines_with_text_are_events() {
    let dir = tempfile::tempdir().unwrap();
    let pipe = dir.path().join("pipe");
    nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
    let (mut commands, mut receiver) = Commands::new();
    commands.add(7, shell(&format!("exec cat < {}", pipe.display())));
    assert_eq!(next(&mut receiver).await, runs(7));
    let mut lines = tokio::fs::OpenOptions::new().write(true).open(&pipe).await.unwrap();
    for _ in 0..3 {
        use tokio::io::AsyncWriteExt;
        lines.write_all(b"\n\nline\n").await.unwrap();
        lines.flush().await.unwrap();
        assert_eq!(next(&mut receiver).await, event(7));
    }
    assert_eq!(left(&receiver), 0, "three non-blank lines cause three events");
    commands.stop(false).await;
}

#[tokio::test]
async fn successful_end_is_an_event_and_restarts_the_command() {
    let dir = tempfile::tempdir().unwrap();
    let note = dir.path().join("starts");
    let (mut commands, mut receiver) = Commands::new();
    commands.add(1, shell(&format!("echo x >> {}", note.display())));
    let mut events = 0;
    while events < 2 {
        events += usize::from(next(&mut receiver).await.happened);
    }
    assert!(fs::read_to_string(&note).unwrap().lines().count() >= 2);
    commands.stop(false).await;
}

#[tokio::test]
async fn failure_is_reported_once_and_cleared_after_recovery() {
    let dir = tempfile::tempdir().unwrap();
    let (good, starts) = (dir.path().join("good"), dir.path().join("starts"));
    let script = format!(
        "echo x >> {}; test -e {} || {{ echo broken >&2; exit 3; }}; sleep 600",
        starts.display(),
        good.display()
    );
    let (mut commands, mut receiver) = Commands::new();
    commands.add(1, shell(&script));
    let failed = loop {
        let received = next(&mut receiver).await;
        assert!(!received.happened);
        if received.error.is_some() {
            break received;
        }
    };
    let error = failed.error.unwrap().message;
    assert!(error.starts_with("watchcmd: `/bin/sh"), "{error}");
    assert!(error.ends_with("exited with code 3; its last output: broken"), "{error}");
    condition("it is started again", || {
        fs::read_to_string(&starts).unwrap_or_default().lines().count() >= 2
    })
    .await;
    assert_eq!(left(&receiver), 0);
    fs::write(&good, "").unwrap();
    assert_eq!(next(&mut receiver).await, runs(1), "a cleared error is not a change");
    commands.stop(false).await;
}

#[tokio::test]
async fn output_of_failing_command_is_an_event() {
    let (mut commands, mut receiver) = Commands::new();
    commands.add(1, shell("echo line; exit 3"));
    let (mut happened, mut failed) = (false, false);
    while !(happened && failed) {
        let received = next(&mut receiver).await;
        happened |= received.happened;
        failed |= received.error.is_some();
    }
    commands.stop(false).await;
}

#[tokio::test]
async fn missing_program_is_reported_and_retried() {
    let dir = tempfile::tempdir().unwrap();
    let program = dir.path().join("later");
    let (mut commands, mut receiver) = Commands::new();
    let line = Line { program: program.display().to_string(), ..Line::default() };
    commands.add(1, line);
    let error = next(&mut receiver).await.error.unwrap().message;
    assert!(
        error.contains("cannot find the program `") && error.contains("/later`; install it"),
        "{error}"
    );
    std::os::unix::fs::symlink("/bin/true", &program).unwrap();
    assert_eq!(next(&mut receiver).await, event(1));
    commands.stop(true).await;
}

#[tokio::test]
async fn many_lines_are_combined_into_few_events() {
    let (mut commands, mut receiver) = Commands::new();
    commands.add(1, shell("exec yes"));
    let (begin, mut received) = (Instant::now(), 0);
    while received < 5 {
        received += u32::from(next(&mut receiver).await.happened);
    }
    assert!(begin.elapsed() >= 4 * REPORT_PAUSE, "{:?}", begin.elapsed());
    // From here on, the test reads no events, so they pile up.
    condition("an event is pending", || left(&receiver) == 1).await;
    commands.stop(false).await;
    assert_eq!(left(&receiver), 1, "any amount of output leaves one event");
}

#[tokio::test]
async fn removed_command_is_stopped_with_its_children() {
    let dir = tempfile::tempdir().unwrap();
    let (line, note) = family(dir.path());
    let (mut commands, _touched) = Commands::new();
    commands.add(1, line);
    condition("it runs", || pid_in(&note).is_some()).await;
    commands.remove(1);
    gone(pid_in(&note).unwrap()).await;
}

#[tokio::test]
async fn stop_ends_commands_with_their_children() {
    for at_once in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let (line, note) = family(dir.path());
        let (mut commands, _touched) = Commands::new();
        commands.add(1, line);
        condition("it runs", || pid_in(&note).is_some()).await;
        commands.stop(at_once).await;
        gone(pid_in(&note).unwrap()).await;
    }
}
