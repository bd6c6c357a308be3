//! The requests that the socket of an agent takes, and the client that sends them.
//!
//! A client sends one line and reads JSON:
//!
//! - `{"get":"status"}` returns one document.
//! - `{"watch":"status"}` returns one line immediately. Another line follows after each change, at
//!   most a few times a second. A slow client misses intermediate states.
//! - `{"cluster":REQUEST}` queries or changes the membership.
//! - `{"site":REQUEST}` queries or changes shared data in the store, such as host labels and the
//!   export policy.
//! - `{"accept":WHAT}` overrides a safety check. For example, the request can tell the agent to
//!   collect from a store that was restored from a backup. It can also allow a collect rule to
//!   exceed its `max_drop` limit on dropped exports.
//! - `{"query":QUERY}` answers a [`Query`].
//! - `{"events":{"selection":…,"with_status":…}}` returns a `Listing` now and after each event.

use std::io::{ErrorKind, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_base::events::Selection;
use quorate_cluster::requests;
use quorate_exchange::exports::requests as site;
use quorate_exchange::questions::{Query, Reply};

/// The name of the socket in the state directory.
pub const NAME: &str = "agent.sock";

/// The maximum size of an answer in bytes: enough for several hundred thousand resources.
const REPLY_BYTES_MAX: u64 = 64 << 20;

/// The time limit for a client to send its request, and for the agent to answer.
pub const PATIENCE: Duration = Duration::from_secs(5);

const BUSY: &str = "the agent is busy, starting or stopping; try again in a moment";

/// The topics that a client can request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Topic {
    /// The agent's status.
    Status,
    /// The running graph.
    Graph,
    /// The metrics, as text.
    Metrics,
    /// The published exports of all hosts.
    Exports,
    /// The reasons why this host does or does not collect each export.
    Collect,
    /// Allows the agent to use a store that was replaced. This topic is internal: clients send
    /// [`Accept::Store`] instead.
    #[serde(skip)]
    AcceptStore,
    /// Allows a collect rule to drop more exports than its `max_drop` limit. This topic is
    /// internal: clients send [`Accept::Rule`] instead.
    #[serde(skip)]
    AcceptRule,
}

/// Suspicious changes that the agent applies only after an operator has accepted them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Accept {
    /// Use the current store, even if it was replaced or its revision is lower than expected.
    Store,
    /// Allow the named collect rule to drop all exports that have disappeared, even if their number
    /// exceeds the rule's `max_drop`.
    Rule(String),
}

/// The answer to an [`Accept`] request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Accepted {
    /// Whether the agent had blocked such a change.
    pub doubted: bool,
    /// The version of the format.
    pub v: u64,
}

/// A request that a client sends, as one line of JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Question {
    /// Requests the current data for a topic. The agent answers and closes the connection.
    Get(Topic),
    /// Requests one answer immediately, and another after each change.
    Watch(Topic),
    /// Like [`Topic::Collect`], but only the exports with this name get their steps.
    Explain(String),
    /// Queries or changes the membership.
    Cluster(requests::Request),
    /// Allows a change that the agent has blocked for safety. One example is the switch to a
    /// replaced store. [`Accept`] lists the kinds of change.
    Accept(Accept),
    /// Queries or changes the site data, such as host labels and the export policy.
    Site(site::Request),
    /// Asks what an operator can also ask through the store.
    Query(Query),
    /// Requests the events now, and each new one.
    Events { selection: Selection, with_status: bool },
}

/// Builds the request line for `topic`. If `follow` is true, the request asks the agent to answer
/// again after each change.
pub fn question(topic: Topic, follow: bool) -> String {
    line(&if follow { Question::Watch(topic) } else { Question::Get(topic) })
}

/// Builds the request line for [`Question::Explain`].
pub fn explain_question(name: &str) -> String {
    line(&Question::Explain(name.to_owned()))
}

/// Builds the request line for the events from now on. Each line of the answer is a `Listing` or
/// a status.
pub fn events_question(selection: Selection, with_status: bool) -> String {
    line(&Question::Events { selection, with_status })
}

/// Sends a [`Query`] to the agent whose state directory is `folder`.
pub fn ask_query(folder: &Path, query: Query) -> std::io::Result<Reply> {
    let reply = exchange(folder, &line(&Question::Query(query)), 2 * PATIENCE)?;
    let old = "the agent is too old for this command; restart it with this version of quorate";
    Ok(serde_json::from_str(&reply).unwrap_or_else(|_| Err(old.to_owned())))
}

fn line(question: &Question) -> String {
    // Requests contain only text and numbers, so this cannot fail.
    serde_json::to_string(question).unwrap_or_default() + "\n"
}

/// Connects to the agent whose state directory is `folder`.
pub fn connect(folder: &Path) -> std::io::Result<UnixStream> {
    with_short_name(folder, |name| UnixStream::connect(name))
}

/// Requests the data for `topic` from the agent whose state directory is `folder`.
pub fn ask(folder: &Path, topic: Topic) -> std::io::Result<String> {
    exchange(folder, &question(topic, false), PATIENCE)
}

/// Sends an [`Accept`] request to the agent whose state directory is `folder`.
pub fn ask_to_accept(folder: &Path, what: Accept) -> std::io::Result<Accepted> {
    let reply = exchange(folder, &line(&Question::Accept(what)), PATIENCE)?;
    Ok(serde_json::from_str(&reply).unwrap_or_default())
}

/// Sends a request about the cluster to the agent whose state directory is `folder`.
pub fn ask_cluster(
    folder: &Path,
    request: &requests::Request,
) -> std::io::Result<requests::Answer> {
    let patience = request.patience() + PATIENCE;
    let reply = exchange(folder, &line(&Question::Cluster(request.clone())), patience)?;
    serde_json::from_str(&reply).map_err(std::io::Error::other)
}

/// Sends a request about site data, such as labels, to the agent whose state directory is `folder`.
pub fn ask_site(folder: &Path, request: &site::Request) -> std::io::Result<site::Answer> {
    let patience = site::PATIENCE + PATIENCE;
    let reply = exchange(folder, &line(&Question::Site(request.clone())), patience)?;
    serde_json::from_str(&reply).map_err(std::io::Error::other)
}

pub fn exchange(folder: &Path, question: &str, patience: Duration) -> std::io::Result<String> {
    let mut stream = connect(folder)?;
    stream.set_read_timeout(Some(patience))?;
    stream.write_all(question.as_bytes())?;
    let mut reply = String::new();
    let unanswered = || std::io::Error::new(ErrorKind::TimedOut, BUSY);
    match stream.take(REPLY_BYTES_MAX).read_to_string(&mut reply) {
        // The agent closes the connection if its loop has no time for the request.
        Ok(0) => Err(unanswered()),
        Err(error) if error.kind() == ErrorKind::WouldBlock => Err(unanswered()),
        read => read.map(|_| reply),
    }
}

/// Calls `act` with a short path to the socket, through `/proc/self/fd`. The real path may be too
/// long, since a socket address holds at most 107 bytes.
pub(crate) fn with_short_name<T>(
    folder: &Path,
    act: impl FnOnce(&Path) -> std::io::Result<T>,
) -> std::io::Result<T> {
    let opened = std::fs::File::open(folder)?;
    act(&PathBuf::from(format!("/proc/self/fd/{}/{NAME}", opened.as_raw_fd())))
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn agent_that_gives_no_answer_is_called_busy() {
        let folder = tempfile::tempdir().unwrap();
        let listener = with_short_name(folder.path(), |name| UnixListener::bind(name)).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| BufReader::new(listener.accept().unwrap().0).lines().next());
            assert_eq!(ask_query(folder.path(), Query::Status).unwrap_err().to_string(), BUSY);
        });

        let late = exchange(folder.path(), "\n", Duration::from_millis(1));
        assert_eq!(late.unwrap_err().to_string(), BUSY);
    }
}
