//! Classifies etcd's log lines, to find out why etcd has exited. The exit code does not show the
//! cause. The code is 0 after the member was removed from the cluster, and 1 after nearly every
//! other failure.

use serde::Deserialize;

use crate::member_id::show_id;
use quorate_base::events::{Action, Event, Kind};

/// The kind of problem that etcd reports in a log line, or in its last lines before it exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// etcd was started with an outdated list of members.
    StaleList,
    /// This member was removed from the cluster.
    Removed,
    /// This member has lost data: committed entries are missing from its raft log.
    Amnesia,
    /// This etcd version cannot join the cluster.
    Version,
    /// A port that etcd needs is in use by another process.
    Port,
    /// Another process has locked the data directory.
    Locked,
    /// A member of another cluster answers at one of this cluster's addresses.
    Foreign,
    /// The data are damaged.
    Disk,
    /// etcd crashed; its data may be the reason.
    Panic,
    /// The disk or the quota is full.
    Space,
    /// etcd is slow, but works.
    Slow,
    /// etcd rejected a flag or variable. This indicates a bug in quorate.
    Usage,
}

impl Class {
    /// Explains the problem to operators who do not know etcd's own messages.
    pub fn describe(self) -> &'static str {
        match self {
            Class::StaleList => "etcd was started with an outdated list of members",
            Class::Removed => "this host's etcd was removed from the cluster",
            Class::Amnesia => "this host's etcd has lost data",
            Class::Version => "this version of etcd cannot join the cluster",
            Class::Port => "another process uses a port that etcd needs",
            Class::Locked => "another process has locked etcd's data directory",
            Class::Foreign => "etcd is in contact with a member of another cluster",
            Class::Disk => "etcd's data is damaged",
            Class::Panic => "etcd has crashed",
            Class::Space => "etcd has run out of space",
            Class::Slow => {
                "etcd reports a delay; check the disk, the CPU, the network and the clocks"
            }
            Class::Usage => "etcd has rejected one of its settings",
        }
    }
}

/// Phrases to search for in log lines, in lower case, each with its class. The first match wins.
const PHRASES: &[(&str, Class)] = &[
    ("member count is unequal", Class::StaleList),
    ("error validating peerurls", Class::StaleList),
    ("the member has been permanently removed", Class::Removed),
    ("data-dir used by this member must be removed", Class::Removed),
    // etcd 3.4 panics with this text if it gets a request while its member is being removed from
    // the cluster.
    ("failed to find local id in cluster members", Class::Removed),
    ("is out of range [lastindex", Class::Amnesia),
    ("incompatible with current running cluster", Class::Version),
    ("invalid downgrade", Class::Version),
    ("bind: address already in use", Class::Port),
    ("flocked by another process", Class::Locked),
    ("request cluster id mismatch", Class::Foreign),
    ("due to cluster id mismatch", Class::Foreign),
    ("walpb: crc mismatch", Class::Disk),
    ("wal: crc mismatch", Class::Disk),
    // The damage is in the fields around a record of the log, which its checksum does not cover.
    ("discovery failed: proto: ", Class::Disk),
    ("integer overflow", Class::Disk),
    ("checksum mismatch", Class::Disk),
    ("invalid database", Class::Disk),
    ("file size too small", Class::Disk),
    ("freepages: ", Class::Disk),
    ("failed to find database snapshot", Class::Disk),
    ("max entry size limit exceeded", Class::Disk),
    ("no space left", Class::Space),
    ("database space exceeded", Class::Space),
    ("nospace", Class::Space),
    ("took too long", Class::Slow),
    ("overloaded", Class::Slow),
    ("sending buffer is full", Class::Slow),
    ("clock difference", Class::Slow),
    ("expected ip in url for binding", Class::Usage),
    ("conflicting environment variable", Class::Usage),
    ("flag provided but not defined", Class::Usage),
    ("panic: ", Class::Panic),
    ("fatal error: ", Class::Panic),
];

/// A parsed log line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The log level: `info`, `warn`, `error`, `fatal` or `panic`. A line that is not JSON counts
    /// as `error`.
    pub level: String,
    /// The `msg` and `error` fields of the line, joined for display.
    pub message: String,
    /// The meaning of the line, if it contains a known phrase.
    pub class: Option<Class>,
}

/// The parts of a JSON line that are used here. etcd writes many more.
#[derive(Deserialize)]
struct Json {
    level: String,
    msg: String,
    error: Option<String>,
    /// Whether etcd is connected to the member that the line is about.
    #[serde(rename = "remote-peer-active")]
    is_peer_active: Option<bool>,
}

/// Parses one line. Not every line is JSON: etcd 3.4 reports invalid flags as plain text, because
/// its logger has not started yet.
pub fn read(text: &str) -> Line {
    let json = serde_json::from_str::<Json>(text);
    let is_peer_down = json.as_ref().is_ok_and(|json| json.is_peer_active == Some(false));
    let (level, message) = match json {
        Ok(Json { level, msg, error: Some(error), .. }) if !error.is_empty() => {
            (level, format!("{msg}: {error}"))
        }
        Ok(Json { level, msg, .. }) => (level, msg),
        Err(_) => ("error".into(), text.trim().into()),
    };

    // Messages for a member that is down pile up, although nothing is slow. The agent reports the
    // unreachable host by its name.
    if is_peer_down {
        return Line { level, message, class: None };
    }

    let lower = format!("{text}\n{message}").to_lowercase();
    let class = PHRASES.iter().find(|(phrase, _)| lower.contains(phrase)).map(|(_, class)| *class);
    Line { level, message, class }
}

/// The phrases of an election, each with the start of the event's text. The ID of a member follows
/// each phrase, except the one of a candidate. A host without a quorum repeats `pre-candidate` and
/// `MsgPreVote`, so they are no events.
const ELECTION: [(&str, Action, &str); 5] = [
    (" lost leader ", Action::LostLeader, "etcd has lost its leader, member"),
    (" became candidate at ", Action::Candidate, "etcd asks for votes as member"),
    (" cast MsgVote for ", Action::Voted, "etcd votes for member"),
    (" elected leader ", Action::Elected, "the leader is member"),
    (" changed leader from ", Action::Elected, "the leader is member"),
];

/// Returns the event for a line about an election.
pub fn election(line: &Line) -> Option<Event> {
    ELECTION.iter().find_map(|(phrase, action, text)| {
        let (before, after) = line.message.split_once(phrase)?;
        let member = match action {
            Action::Candidate => before.rsplit(' ').next(),
            _ => after.split_once(" to ").map_or(after, |(_, new)| new).split(' ').next(),
        };
        let member = show_id(u64::from_str_radix(member?, 16).ok()?);
        Some(Event::new(Kind::Election, *action, &member, format!("{text} {member}")))
    })
}

/// Returns the log line that explains why etcd exited. This is the last line with a [`Class`] other
/// than `Slow` or `Foreign`. If there is no such line, returns the last error line.
pub fn cause(lines: &[Line]) -> Option<&Line> {
    let telling =
        |line: &&Line| line.class.is_some_and(|c| c != Class::Slow && c != Class::Foreign);
    let grave = |line: &&Line| matches!(line.level.as_str(), "error" | "fatal" | "panic");
    lines.iter().rev().find(telling).or_else(|| lines.iter().rev().find(grave))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_an_election_become_events() {
        for (text, expected) in [
            ("raft.node: a1 lost leader b2 at term 3", Some((Action::LostLeader, 0xb2))),
            ("a1 became candidate at term 4", Some((Action::Candidate, 0xa1))),
            ("a1 [vote: 0] cast MsgVote for c3 [index: 9] at term 4", Some((Action::Voted, 0xc3))),
            ("raft.node: a1 elected leader c3 at term 4", Some((Action::Elected, 0xc3))),
            ("raft.node: a1 changed leader from b2 to c3 at term 4", Some((Action::Elected, 0xc3))),
            ("a1 became pre-candidate at term 3", None),
            ("a1 [vote: 0] cast MsgPreVote for c3 [index: 9] at term 3", None),
        ] {
            let found = election(&read(text)).map(|event| (event.action, event.subject));
            assert_eq!(found, expected.map(|(action, id)| (action.into(), show_id(id))), "{text}");
        }
    }

    #[test]
    fn log_line_gets_its_level_and_class() {
        for (text, level, class) in [
            (
                concat!(
                    r#"{"level":"fatal","msg":"discovery failed","#,
                    r#""error":"error validating peerURLs {..}: member count is unequal"}"#
                ),
                "fatal",
                Some(Class::StaleList),
            ),
            (
                concat!(
                    r#"{"level":"warn","msg":"server error","#,
                    r#""error":"the member has been permanently removed from the cluster"}"#
                ),
                "warn",
                Some(Class::Removed),
            ),
            (r#"{"level":"info","msg":"ready to serve client requests"}"#, "info", None),
            ("listen tcp 127.0.0.1:2379: bind: address already in use", "error", Some(Class::Port)),
            ("panic: tocommit(30) is out of range [lastIndex(0)]", "error", Some(Class::Amnesia)),
            ("panic: failed to find local ID in cluster members", "error", Some(Class::Removed)),
            ("panic: runtime error: index out of range", "error", Some(Class::Panic)),
            ("", "error", None),
        ] {
            let line = read(text);
            assert_eq!((line.level.as_str(), line.class), (level, class), "{text}");
        }
    }

    #[test]
    fn dropped_message_is_a_delay_only_if_its_receiver_is_up() {
        let class = |is_active: bool| {
            let line = serde_json::json!({
                "level": "warn",
                "msg": "dropped internal Raft message since sending buffer is full",
                "remote-peer-active": is_active,
            });
            read(&line.to_string()).class
        };
        assert_eq!(class(true), Some(Class::Slow));
        assert_eq!(class(false), None);
    }

    #[test]
    fn unreadable_record_is_damage_only_at_the_start() {
        for error in [
            "proto: Record: wiretype end group for non-group",
            "proto: wrong wireType = 4 for field Crc",
            "proto: illegal wireType 7",
        ] {
            let class = |msg| {
                read(&format!(r#"{{"level":"fatal","msg":"{msg}","error":"{error}"}}"#)).class
            };
            assert_eq!(class("discovery failed"), Some(Class::Disk), "{error}");
            assert_eq!(class("failed to unmarshal Raft message"), None, "{error}");
        }
    }

    #[test]
    fn exit_cause_comes_from_the_last_classified_line() {
        let lines: Vec<Line> = [
            "bind: address already in use",
            r#"{"level":"warn","msg":"apply request took too long"}"#,
            r#"{"level":"info","msg":"closing"}"#,
        ]
        .iter()
        .map(|t| read(t))
        .collect();
        assert_eq!(cause(&lines).and_then(|l| l.class), Some(Class::Port));
        assert_eq!(cause(&lines[1..]), None);
        let lines = [read(r#"{"level":"fatal","msg":"unknown trouble"}"#)];
        assert_eq!(cause(&lines).map(|l| l.message.as_str()), Some("unknown trouble"));
    }
}
