//! What the [collector](super::Collector) needs to know for one step.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::exports::{Export, OperatorSettings};
use quorate_base::ident::ResourceId;
use quorate_engine::graph::{Collected, Program};
use quorate_template::matching::ThisHost;

/// The input for one call of `Collector::step`.
#[derive(Clone, Copy, Debug)]
pub struct Input<'a> {
    /// The graph file.
    pub program: &'a Arc<Program>,
    /// The number of `program`. Another program must have another number.
    pub version: u64,
    /// This host.
    pub me: &'a ThisHost,
    /// The operator's settings: host labels, decommissioned hosts and the export policy.
    pub operator_settings: &'a Arc<OperatorSettings>,
    /// All live (not expired) exports, sorted by their field `address`.
    pub exports: &'a [Arc<Export>],
    /// The versions of exports that this host cannot use yet.
    pub awaited: &'a [AwaitedExport],
    /// Whether `exports` is complete for all channels and kinds that the rules use.
    pub known: KnownExports,
    /// The collected resources that this host applies now. The list also helps to resolve
    /// conflicts. Suppose two hosts export different versions of a resource. If the collect rule
    /// picks no winner, the version in this list wins.
    pub applied: &'a [Collected],
    /// The collected resources that the agent has removed since the previous call of
    /// `Collector::step`. They were removed because their exports had been withdrawn.
    pub removed: &'a [ResourceId],
    /// The rules for which an operator ran `quorate collect accept`. If a rule loses more exports
    /// than `expect` allows, it normally waits before it changes its resources. A rule in this
    /// list stops waiting now, and applies the exports that still exist.
    pub accepted: &'a [Arc<str>],
}

impl<'a> Input<'a> {
    /// Creates the input of `Collector::step` for a host that has no collected resources yet. The
    /// list `exports` is treated as possibly incomplete.
    pub fn new(
        program: &'a Arc<Program>,
        me: &'a ThisHost,
        site: &'a Arc<OperatorSettings>,
        exports: &'a [Arc<Export>],
    ) -> Self {
        Input {
            program,
            version: 0,
            me,
            operator_settings: site,
            exports,
            awaited: &[],
            known: KnownExports::default(),
            applied: &[],
            removed: &[],
            accepted: &[],
        }
    }
}

/// Whether this host has read all exports that its collect rules could select.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownExports {
    /// Whether the list of exports is complete now. If so, an export that is missing from the list
    /// was withdrawn.
    pub is_complete: bool,
    /// Whether all exports have been read at least once, possibly before the agent restarted.
    pub was_complete: bool,
}

impl Default for KnownExports {
    /// By default, the list of exports is treated as possibly incomplete. An export that is missing
    /// from the list therefore does not count as withdrawn.
    fn default() -> Self {
        KnownExports { is_complete: false, was_complete: true }
    }
}

/// A version of an export that this host cannot use yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwaitedExport {
    /// What is known about the version.
    pub export: Arc<Export>,
    /// What this host has instead.
    pub earlier: EarlierVersion,
}

/// What a host has instead of an [`AwaitedExport`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EarlierVersion {
    /// The list of exports has the last usable version.
    InUse,
    /// Nothing, but the files of this host may come from an earlier version.
    Lost,
    /// Nothing, because this host has not published its own export yet. These rules cannot wait for
    /// the export, because the export depends on them.
    Unpublished(BTreeSet<Arc<str>>),
}
