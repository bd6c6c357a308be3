//! Why a host holds, delays or keeps something.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::text::date;
use crate::{Lenient, is_default};

/// The mechanisms that can hold something back. Those that explain the most come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WaitCause {
    /// `quorate pause`.
    Pause,
    /// The host cannot get its deploy.
    DeployUnavailable,
    /// A query of mcl has no answer.
    LiveValue,
    /// Another host has the restart lock.
    Lock,
    /// A restart waits for the collecting hosts, or for open requests.
    Drain,
    /// A probe waits for its service.
    Probe,
    /// A resource is running.
    Running,
    /// A failed resource has a limited number of retries left.
    Retry,
    /// A collect rule before a resource has no result.
    FirstResult,
    /// The meta parameter `sema`.
    Sema,
    /// The meta parameter `limit`.
    Limit,
    /// Events or exports come faster than the agent follows them.
    Brake,
    /// The `wait` of a collect rule.
    RuleWait,
    /// The store does not answer, or is not trusted.
    Store,
    /// The lease of an exporting host has ended, and that host has time to return.
    Grace,
    /// An earlier resource has not finished.
    Order,
    /// Exports are being written or read.
    Exchange,
    /// `--return-after`.
    Trial,
    /// `--durable`.
    Durable,
    /// The agent restarts with new settings.
    AgentRestart,
    /// This host holds a restart lock.
    LockHeld,
    /// An export is withdrawn, or keeps its published version.
    Export,
    /// A rollout or a rollback has not reached this host.
    Rollout,
    /// The `expect` of a collect rule.
    Guard,
    /// A rule cannot use the newest version of an export.
    UnusableExport,
    /// The exports of an offline host are still applied.
    OfflineHost,
    /// An undo waits.
    Undo,
    /// The agent has stopped a loop between resources.
    Loop,
    /// A resource before this one has failed.
    Blocked,
    /// A failed resource is retried for as long as it fails.
    EndlessRetry,
    /// `gone: freeze`.
    Freeze,
    /// `gone: forget`.
    Forget,
    /// `ifcmd` or `nifcmd`.
    Condition,
    /// `noop`.
    Noop,
}

impl WaitCause {
    /// Whether every ordinary change passes through this wait. A short view leaves it out.
    pub fn is_routine(self) -> bool {
        matches!(self, Self::Running | Self::Order | Self::Exchange | Self::Trial)
    }

    /// Whether the wait concerns others than this host's operator, so that the store gets it. A
    /// failure is there already, and the rest is what the site asks for.
    pub fn is_for_store(self) -> bool {
        !matches!(
            self,
            Self::Blocked
                | Self::EndlessRetry
                | Self::Freeze
                | Self::Forget
                | Self::Condition
                | Self::Noop
        )
    }
}

/// What is held back, why, since when, and what ends it. [`WaitReason::new`] asks for all four.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WaitReason {
    /// The mechanism.
    pub cause: Lenient<WaitCause>,
    /// What is held back, such as `svc[app]`.
    pub subject: String,
    /// Continues the subject: `is waiting for the lock`.
    pub why: String,
    /// More about the cause. It can quote files and commands, so it never enters the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// When the wait began, in Unix milliseconds.
    #[serde(default)]
    pub since_ms: u64,
    /// Continues the word "until".
    #[serde(default)]
    pub end: String,
    /// When that will happen, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
    /// What an operator can do, and at which price.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
    /// Whether work is still to come. A host has converged when no such reason is left.
    #[serde(default, skip_serializing_if = "is_default")]
    pub delays: bool,
    /// Whether nobody has asked for this wait, and only a person can end it. The verdict then has
    /// a problem too.
    #[serde(default, skip_serializing_if = "is_default")]
    pub needs_operator: bool,
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl WaitReason {
    /// A reason that delays nothing. If `since` is not Unix time, [`Self::counted_from`] must
    /// follow.
    pub fn new(
        cause: WaitCause,
        subject: impl ToString,
        why: impl Into<String>,
        since: Duration,
        end: impl Into<String>,
    ) -> Self {
        WaitReason {
            cause: cause.into(),
            subject: subject.to_string(),
            why: why.into(),
            detail: None,
            since_ms: milliseconds(since),
            end: end.into(),
            until_ms: None,
            advice: None,
            delays: false,
            needs_operator: false,
        }
    }

    /// Adds the time of the end.
    #[must_use]
    pub fn ending_at(self, until: Option<Duration>) -> Self {
        WaitReason { until_ms: until.map(milliseconds), ..self }
    }

    /// Adds a sentence for the operator.
    #[must_use]
    pub fn with_advice(self, advice: impl Into<String>) -> Self {
        WaitReason { advice: Some(advice.into()), ..self }
    }

    /// Sets [`Self::needs_operator`].
    #[must_use]
    pub fn needing_operator(self) -> Self {
        WaitReason { needs_operator: true, ..self }
    }

    /// Adds what only those may read who may ask the host itself.
    #[must_use]
    pub fn with_detail(self, detail: Option<String>) -> Self {
        WaitReason { detail, ..self }
    }

    /// Converts times that count from `start` to Unix time.
    #[must_use]
    pub fn counted_from(self, start: Duration) -> Self {
        let convert = |time: u64| time.saturating_add(milliseconds(start));
        WaitReason {
            since_ms: convert(self.since_ms),
            until_ms: self.until_ms.map(convert),
            ..self
        }
    }

    /// See [`WaitCause::is_routine`].
    pub fn is_routine(&self) -> bool {
        self.cause.known().is_some_and(WaitCause::is_routine)
    }

    /// What is held back and why, in words that stay the same during the wait.
    pub fn summary(&self) -> String {
        format!("{} {}", self.subject, self.why).trim_end().to_owned()
    }
}

/// The whole reason, as every command and the picture show it.
impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.summary())?;
        if let Some(detail) = &self.detail {
            write!(f, ": {detail}")?;
        }

        let mut times = Vec::new();
        if self.since_ms > 0 {
            times.push(format!("since {}", date(self.since_ms / 1000)));
        }
        match self.until_ms {
            _ if self.end.is_empty() => {}
            Some(until) => times.push(format!("until {} at {}", self.end, date(until / 1000))),
            None => times.push(format!("until {}", self.end)),
        }
        if !times.is_empty() {
            write!(f, " ({})", times.join(", "))?;
        }

        match &self.advice {
            Some(advice) => write!(f, ". {advice}"),
            None => Ok(()),
        }
    }
}
