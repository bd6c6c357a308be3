//! Waits until a change of the cluster is complete. With a local agent, the command checks the
//! cluster whenever that agent sends a new status. etcd itself sends no news about its members.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use super::{CommandError, ask_in};
use quorate_agent::api::EXIT_TIME;
use quorate_agent::api::socket::{self, Topic};
use quorate_base::ident::counted;
use quorate_cluster::report::Report;
use quorate_cluster::requests::{Answer, Request};
use quorate_fleet::connection::block_on;
use quorate_fleet::recipient::Recipient;

/// How often a machine without an agent looks at the members.
const INTERVAL: Duration = Duration::from_millis(250);

/// How a wait ended.
pub(super) enum Waited<'a> {
    /// The expected state was reached.
    Reached,
    /// The local agent with this state directory has exited.
    AgentEnded(&'a Path),
}

/// Reads reports until one satisfies the predicate `wanted`. If `progress` is set, prints each step
/// of the change to standard error.
pub(super) fn until(
    recipient: &Recipient,
    timeout: Duration,
    progress: bool,
    wanted: impl Fn(&Report) -> bool,
) -> Result<Waited<'_>, CommandError> {
    let mut printed = String::new();
    let mut is_reached = |report: &Report| {
        if wanted(report) {
            return true;
        }
        let now = describe_progress(report);
        if progress && now != printed {
            super::tell_line(&now);
            printed = now;
        }
        false
    };
    if let Recipient::Agent(folder) = recipient {
        return follow_agent(folder, timeout, is_reached);
    }

    let start = Instant::now();
    while start.elapsed() < timeout {
        let report = block_on(recipient.report()).ok();
        let is_whole = |report: &Report| report.cluster.as_ref().is_some_and(|it| it.readable);
        if report.is_some_and(|report| is_whole(&report) && is_reached(&report)) {
            return Ok(Waited::Reached);
        }
        std::thread::sleep(INTERVAL);
    }
    Err(timeout_error(timeout))
}

fn follow_agent(
    folder: &Path,
    timeout: Duration,
    mut is_reached: impl FnMut(&Report) -> bool,
) -> Result<Waited<'_>, CommandError> {
    let deadline = Instant::now() + timeout;
    let Ok(mut stream) = socket::connect(folder) else { return Ok(Waited::AgentEnded(folder)) };
    let asked = stream.write_all(socket::question(Topic::Status, true).as_bytes());
    asked.map_err(|why| CommandError::failed(why.to_string()))?;
    let mut lines = BufReader::new(stream);
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(timeout_error(timeout));
        }
        let limited = lines.get_ref().set_read_timeout(Some(left));
        limited.map_err(|why| CommandError::failed(why.to_string()))?;
        match lines.skip_until(b'\n') {
            Ok(0) => return Ok(Waited::AgentEnded(folder)),
            Ok(_) => {}
            Err(why) if why.kind() == std::io::ErrorKind::WouldBlock => {
                return Err(timeout_error(timeout));
            }
            Err(_) => return Ok(Waited::AgentEnded(folder)),
        }
        let Ok(Answer::Status(report)) = ask_in(folder, &Request::Status) else { continue };
        if is_reached(&report) {
            return Ok(Waited::Reached);
        }
    }
}

fn describe_progress(report: &Report) -> String {
    let Some(cluster) = &report.cluster else {
        return "the state of the cluster is unknown".to_owned();
    };
    let state = format!("{} of {} up", cluster.up, counted(cluster.voters, "voter"));
    match &cluster.pending {
        Some(ticket) => {
            format!("{state}; {} {}: {}", ticket.kind.describe_action(), ticket.host, ticket.why)
        }
        None => state,
    }
}

fn timeout_error(timeout: Duration) -> CommandError {
    CommandError {
        code: EXIT_TIME,
        sentence: format!(
            "not finished after {} s, but the change continues; see `quorate cluster status`",
            timeout.as_secs()
        ),
    }
}
