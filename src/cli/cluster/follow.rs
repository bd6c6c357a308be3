//! Waits until a change of the cluster is complete. The command does not poll: it checks the
//! cluster whenever the agent sends a new status.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use super::{CommandError, ask_in};
use crate::protocol::EXIT_TIME;
use crate::protocol::socket::{self, Topic};
use quorate_base::ident::counted;
use quorate_cluster::report::Report;
use quorate_cluster::requests::{Answer, Request};

/// How a wait ended.
pub(super) enum Waited {
    /// The expected state was reached.
    Reached,
    /// The local agent has exited.
    AgentEnded,
}

/// Reads the agent's cluster reports until one satisfies the predicate `wanted`. The agent's state
/// directory is `folder`. If `progress` is set, prints each step of the change to standard error.
pub(super) fn until(
    folder: &Path,
    timeout: Duration,
    progress: bool,
    wanted: impl Fn(&Report) -> bool,
) -> Result<Waited, CommandError> {
    let deadline = Instant::now() + timeout;
    let Ok(mut stream) = socket::connect(folder) else { return Ok(Waited::AgentEnded) };
    let asked = stream.write_all(socket::question(Topic::Status, true).as_bytes());
    asked.map_err(|why| CommandError::failed(why.to_string()))?;
    let mut lines = BufReader::new(stream);
    let mut printed = String::new();
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(timeout_error(timeout));
        }
        let limited = lines.get_ref().set_read_timeout(Some(left));
        limited.map_err(|why| CommandError::failed(why.to_string()))?;
        match lines.skip_until(b'\n') {
            Ok(0) => return Ok(Waited::AgentEnded),
            Ok(_) => {}
            Err(why) if why.kind() == std::io::ErrorKind::WouldBlock => {
                return Err(timeout_error(timeout));
            }
            Err(_) => return Ok(Waited::AgentEnded),
        }
        let Ok(Answer::Status(report)) = ask_in(folder, &Request::Status) else { continue };
        if wanted(&report) {
            return Ok(Waited::Reached);
        }
        let now = describe_progress(&report);
        if progress && now != printed {
            super::tell_line(&now);
            printed = now;
        }
    }
}

fn describe_progress(report: &Report) -> String {
    let Some(cluster) = &report.cluster else {
        return "the state of the cluster is unknown".to_owned();
    };
    let state = format!("{} of {} up", cluster.up, counted(cluster.voters, "voter"));
    match &cluster.pending {
        Some(ticket) => format!("{state}; {} {}: {}", ticket.kind.doing(), ticket.host, ticket.why),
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
