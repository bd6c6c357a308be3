//! Why a host may not take its turn yet, and what an operator can do about that.

use std::fmt;

use quorate_base::ident::{HostName, counted, listed, shown};
use quorate_base::spec::rule::mention;
use quorate_exchange::locks::Wait;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TurnWait {
    Lock(Wait),
    /// This other host holds a lock that the site does not name, or gets it first.
    OtherTurn(HostName),
    /// The host does not know yet whether its service works.
    FirstCheck,
    /// The probe has just begun to fail, perhaps because of another host.
    Doubt,
    /// Too few other hosts are up.
    MinUp {
        min_up: usize,
        up: usize,
        down: Vec<DownHost>,
    },
    /// These hosts seem healthy, but have not answered since this one took the lock.
    RollCall(Vec<HostName>),
    /// A list would be left without a healthy entry.
    LastEntry {
        collector: HostName,
        rule: String,
        down: Vec<DownHost>,
    },
    /// This collecting host cannot drop the export.
    PausedCollector(HostName),
    /// The last drain has failed, as the text says.
    FailedDrain(String),
    /// The change has failed on this other host.
    Stopped {
        host: HostName,
        was_healthy: bool,
        is_removed: bool,
    },
    /// This other host has taken the change, and it is not known that it works there.
    Unproven(HostName),
    UnhealthyHostFirst(HostName),
    /// This host is the primary, and these others lack the release.
    ReplicasFirst(Vec<HostName>),
    /// This host is the primary, and no other could take that role.
    NoReplica(Vec<DownHost>),
    Switchover,
    /// The last switchover has failed, as the text says.
    FailedSwitchover(String),
}

/// A host that does not count as up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DownHost {
    pub(super) name: HostName,
    pub(super) cause: DownCause,
}

/// The cause that is easiest to end comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DownCause {
    Paused,
    Unhealthy,
    Offline,
}

fn advise_resume(host: &HostName) -> String {
    format!("Run `quorate resume --on {host}` to end its pause")
}

/// `None` if no host is down.
fn advise_repair(down: &[DownHost]) -> Option<String> {
    let DownHost { name, cause } = down.iter().min_by_key(|host| host.cause)?;
    Some(match cause {
        DownCause::Paused => advise_resume(name),
        DownCause::Unhealthy => {
            format!("Repair {name}; `quorate status --on {name}` shows how it is")
        }
        DownCause::Offline => {
            format!(
                "Start {name} again, or run `quorate host remove {name}` if it is gone for good"
            )
        }
    })
}

/// Such as "w1 is paused", or "w1 and w2 are down".
fn describe(down: &[DownHost]) -> String {
    let verb = if down.len() == 1 { "is" } else { "are" };
    let is_paused = down.iter().all(|host| host.cause == DownCause::Paused);
    let state = if is_paused { "paused" } else { "down" };
    format!("{} {verb} {state}", listed(down.iter().map(|host| &host.name)))
}

impl TurnWait {
    /// Whether `quorate lock release` lets the waiting host go on.
    pub(super) fn can_be_overridden(&self) -> bool {
        matches!(
            self,
            TurnWait::MinUp { .. }
                | TurnWait::LastEntry { .. }
                | TurnWait::PausedCollector(_)
                | TurnWait::FailedDrain(_)
                | TurnWait::Stopped { .. }
                | TurnWait::Unproven(_)
                | TurnWait::ReplicasFirst(_)
                | TurnWait::NoReplica(_)
                | TurnWait::FailedSwitchover(_)
        )
    }

    /// Whether the wait is a problem of this host, because only a person can end it.
    pub(super) fn needs_operator(&self) -> bool {
        matches!(self, TurnWait::Stopped { .. })
    }

    /// Continues the word "until".
    pub(super) fn end(&self) -> String {
        match self {
            TurnWait::Lock(_) => "the lock is free".to_owned(),
            TurnWait::FirstCheck => "that check ends".to_owned(),
            TurnWait::Doubt => "it passes, or a dead host would be offline".to_owned(),
            TurnWait::MinUp { .. } => "enough hosts are up".to_owned(),
            TurnWait::RollCall(_) => "enough hosts have answered, or are offline".to_owned(),
            TurnWait::LastEntry { .. } => "that list has another healthy entry".to_owned(),
            TurnWait::PausedCollector(_) => "that pause ends".to_owned(),
            TurnWait::FailedDrain(_) => "a later drain succeeds".to_owned(),
            TurnWait::Stopped { host, was_healthy: true, .. } | TurnWait::Unproven(host) => {
                format!("{host} passes with it, or you deploy a fix")
            }
            TurnWait::Stopped { .. } => "it passes somewhere, or you deploy a fix".to_owned(),
            TurnWait::OtherTurn(host) | TurnWait::UnhealthyHostFirst(host) => {
                format!("{host} has had its turn")
            }
            TurnWait::ReplicasFirst(_) => "the other hosts have the release".to_owned(),
            TurnWait::NoReplica(_) => "a replica is healthy".to_owned(),
            TurnWait::Switchover => "it is no longer the primary".to_owned(),
            TurnWait::FailedSwitchover(_) => "a later switchover succeeds".to_owned(),
        }
    }

    /// For a command that shows nothing else while it waits.
    pub(super) fn with_advice(&self, me: &HostName) -> String {
        self.advice(me).map_or_else(|| self.to_string(), |advice| format!("{self}. {advice}"))
    }

    /// What the operator of the waiting host `me` can do.
    pub(super) fn advice(&self, me: &HostName) -> Option<String> {
        let release = || format!("`quorate lock release {me}` lets it go on anyway");
        Some(match self {
            TurnWait::Lock(Wait::Held { holder, .. }) | TurnWait::OtherTurn(holder) => {
                format!("`quorate status --on {holder}` shows why")
            }
            TurnWait::MinUp { down, .. } => {
                advise_repair(down).unwrap_or_else(|| format!("A lower `min_up` or {}", release()))
            }
            TurnWait::LastEntry { down, .. } | TurnWait::NoReplica(down) => {
                advise_repair(down).unwrap_or_else(release)
            }
            TurnWait::FailedSwitchover(_) => format!(
                "Correct `switchover`, or switch over by hand and run `quorate retry --on {me}`. \
                 Or else {}",
                release()
            ),
            TurnWait::PausedCollector(host) => advise_resume(host),
            TurnWait::FailedDrain(_) => {
                format!("Repair the collecting host, or else {}", release())
            }
            // A change that has failed must not be offered to a healthy host.
            TurnWait::Stopped { is_removed: true, .. } => {
                "To return to the last release, run `quorate deploy rollback`".to_owned()
            }
            TurnWait::Stopped { host, .. } | TurnWait::Unproven(host) => {
                format!("`quorate status --on {host}` shows how that host is")
            }
            _ => return None,
        })
    }
}

/// Continues a sentence such as "svc\[app\] is".
impl fmt::Display for TurnWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TurnWait::Lock(wait) => wait.fmt(f),
            TurnWait::OtherTurn(host) => write!(f, "waiting for {host} to finish its turn"),
            TurnWait::FirstCheck => f.write_str("waiting for the first check of its probe"),
            TurnWait::Doubt => {
                f.write_str("waiting, because its probe has only just begun to fail")
            }
            TurnWait::MinUp { min_up, up, down } if down.is_empty() => {
                let hosts = counted(up + 1, "host");
                write!(f, "waiting, because `min_up` is {min_up}, and it has {hosts} in all")
            }
            TurnWait::MinUp { min_up, down, .. } => {
                write!(f, "waiting, because {}, and `min_up` is {min_up}", describe(down))
            }
            TurnWait::RollCall(hosts) => write!(f, "waiting for an answer from {}", listed(hosts)),
            TurnWait::LastEntry { collector, rule, down } => {
                let rule = mention(&shown(rule));
                write!(
                    f,
                    "waiting, because it is the last healthy entry of {rule} on {collector}"
                )?;
                if down.is_empty() { Ok(()) } else { write!(f, ", and {}", describe(down)) }
            }
            TurnWait::PausedCollector(host) => {
                write!(f, "waiting, because {host} is paused, and cannot take it out of its list")
            }
            TurnWait::FailedDrain(text) => {
                write!(f, "waiting, because its drain has failed: {text}")
            }
            TurnWait::Stopped { host, was_healthy: true, .. } => {
                write!(f, "waiting, because this change has failed on {host}")
            }
            TurnWait::Stopped { host, was_healthy: false, .. } => {
                write!(f, "waiting, because this change has not cured {host}")
            }
            TurnWait::Unproven(host) => {
                write!(f, "waiting, because this change may have broken {host}")
            }
            TurnWait::UnhealthyHostFirst(host) => {
                write!(f, "waiting for {host}, which is unhealthy and goes first")
            }
            TurnWait::ReplicasFirst(hosts) => {
                write!(f, "waiting for {}, because the primary restarts last", listed(hosts))
            }
            TurnWait::NoReplica(down) => {
                write!(f, "waiting, because it is the primary, and {}", describe(down))
            }
            TurnWait::Switchover => f.write_str("waiting for its switchover"),
            TurnWait::FailedSwitchover(text) => {
                write!(f, "waiting, because its switchover has failed: {text}")
            }
        }
    }
}
