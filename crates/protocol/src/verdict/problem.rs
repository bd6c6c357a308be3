//! What can be wrong on a host, and the one table that says which problem fails which purpose.

use serde::{Deserialize, Serialize};

use crate::status::Problem;
use crate::{Lenient, is_default};

/// Why somebody wants to know whether a host is well.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// `quorate status`, `deploy status --check`, the metrics, the picture and `dev`.
    Status,
    /// `quorate apply`, and `quorate run --converged-timeout`.
    SingleRun,
    /// The same with `--dry-run`.
    DryRun,
    /// A step of a deploy. A failed step is rolled back.
    DeployStep,
    /// A command, reboot or upgrade that goes from host to host. Only new problems count.
    RollingJob,
    /// `quorate init`, `join` and `host add`.
    Join,
}

/// The kinds of [`HostProblem`], the most important first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProblemKind {
    /// The store was replaced or restored, and the host ignores its exports.
    StoreReplaced,
    /// The host cannot use the deploy that is meant for it.
    DeployRejected,
    /// The graph file has a mistake, or gives no graph with the present exports.
    GraphRejected,
    /// A part of the site cannot be expanded, and keeps its last result.
    SiteOutdated,
    /// A run has failed, a probe is unhealthy, or a service is in a crash loop.
    ResourceFailed,
    /// Resources cannot run, because one before them has failed.
    ResourceBlocked,
    /// A probe is unhealthy, but its run still waits for the service.
    ProbeFailing,
    /// An undo waits for an operator, or the ledger cannot be written.
    UndoHeld,
    /// The template of a collect rule has failed, so its resource is missing or outdated.
    TemplateFailed,
    /// An export that a rule selects is not applied.
    ExportRejected,
    /// A rule finds more or fewer exports than it expects.
    ExpectationMissed,
    /// An export of this host is not in the store.
    Unpublished,
    /// The host has a wait with [`super::WaitReason::needs_operator`].
    OperatorNeeded,
    /// The cluster could have authentication, but nobody has enabled or disabled it.
    Unprotected,
    /// A rule or an export may not do what its author meant.
    ExportWarning,
    /// A resource works now, but it keeps failing or changing, or its last job has failed.
    ResourceWarning,
}

impl ProblemKind {
    /// Whether a host with this problem is not good enough for the purpose.
    pub fn fails(self, purpose: Purpose) -> bool {
        use Purpose::{DeployStep, DryRun, Join, RollingJob, SingleRun, Status};

        let purposes: &[Purpose] = match self {
            Self::DeployRejected | Self::ResourceFailed | Self::TemplateFailed => {
                &[Status, SingleRun, DryRun, DeployStep, RollingJob, Join]
            }
            // A later label, fact or export causes these, so a rollback would not cure them.
            Self::GraphRejected | Self::SiteOutdated => {
                &[Status, SingleRun, DryRun, RollingJob, Join]
            }
            // The failed resource before them already stops a job or a join.
            Self::ResourceBlocked => &[Status, SingleRun, DryRun, DeployStep],
            Self::StoreReplaced => &[Status, SingleRun, DryRun, Join],
            // The cause often lies on another host, or only an operator can decide.
            Self::UndoHeld | Self::ExportRejected | Self::Unpublished => {
                &[Status, SingleRun, DryRun]
            }
            // A dry run publishes nothing, so its rules lack this host's own exports.
            Self::ExpectationMissed => &[Status, SingleRun],
            // All other purposes wait for the end of the probe's run.
            Self::ProbeFailing => &[Status],
            // A rollback would not cure a full disk, and a job may be the cure.
            Self::OperatorNeeded => &[Status],
            // The host itself works.
            Self::Unprotected => &[Status],
            Self::ExportWarning | Self::ResourceWarning => &[],
        };
        purposes.contains(&purpose)
    }

    /// The word for this problem in the store. A warning has none.
    pub fn in_store(self) -> Option<Problem> {
        match self {
            Self::StoreReplaced => Some(Problem::Store),
            Self::DeployRejected | Self::GraphRejected => Some(Problem::Graph),
            Self::SiteOutdated => Some(Problem::Stale),
            Self::ResourceFailed | Self::ResourceBlocked | Self::ProbeFailing => {
                Some(Problem::Resources)
            }
            Self::UndoHeld => Some(Problem::Undo),
            Self::TemplateFailed
            | Self::ExportRejected
            | Self::ExpectationMissed
            | Self::Unpublished => Some(Problem::Exports),
            Self::OperatorNeeded => Some(Problem::Stuck),
            Self::Unprotected | Self::ExportWarning | Self::ResourceWarning => None,
        }
    }
}

/// Something that is wrong on a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HostProblem {
    /// Decides which purposes it fails.
    pub kind: Lenient<ProblemKind>,
    /// The resource or the deploy, if the problem has one. It may enter the store.
    #[serde(default, skip_serializing_if = "is_default")]
    pub subject: String,
    /// The sentence for people. It can quote files and commands, so it never enters the store. It
    /// is empty if the problem is only a count.
    #[serde(default, skip_serializing_if = "is_default")]
    pub text: String,
    /// How many resources, exports or undos have the problem.
    pub count: usize,
}

impl HostProblem {
    /// One problem without a subject.
    pub fn new(kind: ProblemKind, text: impl Into<String>) -> Self {
        HostProblem { kind: kind.into(), subject: String::new(), text: text.into(), count: 1 }
    }

    /// Problems of which only the number is known.
    pub fn counted(kind: ProblemKind, count: usize) -> Self {
        HostProblem { count, ..HostProblem::new(kind, "") }
    }

    /// Names the resource or the deploy.
    #[must_use]
    pub fn of(self, subject: impl ToString) -> Self {
        HostProblem { subject: subject.to_string(), ..self }
    }

    /// See [`ProblemKind::fails`]. The problem of a newer agent is only shown.
    pub fn fails(&self, purpose: Purpose) -> bool {
        self.kind.known().map_or(purpose == Purpose::Status, |kind| kind.fails(purpose))
    }

    /// See [`ProblemKind::in_store`].
    pub fn in_store(&self) -> Option<Problem> {
        self.kind.known()?.in_store()
    }
}
