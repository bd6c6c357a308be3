//! Decides whether the graph has all exports that the rules could select. A `purge`, an undo and
//! the report of convergence wait for that.

use std::time::Duration;

use super::inputs::Inputs;
use super::prepare::Omissions;
use super::{Desired, Effect, Message, Report};
use crate::exchange::ComingChange;
use crate::exchange::operator_settings::depends_on_labels;
use quorate_base::ident::HostName;
use quorate_protocol::status::StoreState;
use quorate_protocol::verdict::{HostProblem, ProblemKind};

/// How long more exports may arrive after a start, a new graph file or an outage. A host must read
/// its own exports back, and learn which hosts are authenticated.
const SETTLING_TIME: Duration = Duration::from_secs(5);

/// Why the exchange of exports is not complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExchangeWait {
    /// The host does not know its deploy yet.
    Deploy,
    /// The store is in this state, or has not given the labels.
    Store(StoreState),
    Unread,
    /// Another host is in the middle of publishing.
    OtherPublisher,
    Download,
    /// This host has lost its lease, and has time to register again.
    Grace(HostName),
    /// A rule delays a change.
    Rules,
    /// The [`SETTLING_TIME`] lasts until then.
    Settling(Duration),
    /// This many exports are not in the store. With 0, the host has not read them back.
    Unpublished(usize),
}

#[derive(Default)]
pub(super) struct Completeness {
    /// The start of the [`SETTLING_TIME`].
    since: Option<Duration>,
    /// Its end, unless that has passed.
    pub(super) settles_at: Option<Duration>,
    is_store_live: bool,
    state: GraphState,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum GraphState {
    #[default]
    Whole,
    /// The graph is whole, but the resources that have waited for that do not know it yet.
    JustCompleted,
    Lacking {
        has_purge: bool,
    },
}

impl Completeness {
    pub(super) fn restart_settling_time(&mut self) {
        self.since = None;
    }

    pub(super) fn update_settling_time(&mut self, inputs: &Inputs) {
        let is_live = inputs.usable_exports().state == StoreState::Live;
        if is_live && !self.is_store_live {
            self.restart_settling_time();
        }
        self.is_store_live = is_live;
        let end = *self.since.get_or_insert(inputs.now) + SETTLING_TIME;
        self.settles_at = (inputs.now < end).then_some(end);
    }
}

impl Desired {
    /// Updates the report after the engine has got the graph.
    pub(super) fn update_report(&mut self) {
        let view = self.inputs.usable_exports();
        let Omissions { mut messages, mut problems, .. } =
            self.active.omissions.clone().unwrap_or_default();
        if self.collects() {
            for failure in view.unsaved.iter().chain(self.memory.unsaved.values().flatten()) {
                messages.push(failure.clone());
                problems.add(HostProblem::new(ProblemKind::ExportRejected, failure));
            }
        }
        for message in messages.iter().filter(|new| !self.report.messages.contains(new)) {
            self.effects.push_back(Effect::Log(Message::Collecting(message.clone())));
        }
        self.report = Report {
            store_state: view.state,
            digest: view.digest.clone(),
            coverage: view.coverage,
            messages,
            problems,
        };

        // The host may collect the exports that it has just published.
        if !self.completeness.is_store_live || !self.collects() {
            self.check_wholeness();
        }
        let has_become_whole = self.completeness.state == GraphState::JustCompleted;
        if has_become_whole {
            self.completeness.state = GraphState::Whole;
        }
        self.effects.push_back(Effect::WholenessChecked { has_become_whole });
    }

    pub(super) fn check_wholeness(&mut self) {
        let has_inputs = if self.collects() { self.has_all_exports() } else { self.knows_labels() };
        if !has_inputs || !self.source().is_whole() {
            // Only the settling time delays the convergence for a purge.
            let mut vertices = self.planner().graph().vertices.values();
            let has_purge = self.completeness.settles_at.is_some()
                && vertices.any(|vertex| vertex.resource.depends_on_managed_paths());
            self.completeness.state = GraphState::Lacking { has_purge };
        } else if !self.is_whole() {
            self.completeness.state = GraphState::JustCompleted;
        }
    }

    fn has_all_exports(&self) -> bool {
        self.active.omissions.as_ref().is_some_and(|omissions| !omissions.prevents_purge)
            && self.inputs.usable_exports().known
            && self.completeness.settles_at.is_none()
            && self.has_read_topics()
            && (self.completeness.is_store_live || self.has_read_own_exports())
    }

    fn has_read_topics(&self) -> bool {
        self.interest.as_ref().is_some_and(|interest| self.inputs.exports.covers(interest))
    }

    fn knows_labels(&self) -> bool {
        self.inputs.operator_settings.complete || !depends_on_labels(self.program())
    }

    /// Whether the graph has the real fields of all resources, and all selected exports.
    pub fn is_whole(&self) -> bool {
        !matches!(self.completeness.state, GraphState::Lacking { .. })
    }

    /// Whether a `purge` may also remove the files that were there before its first run.
    pub fn may_purge_old_files(&self) -> bool {
        self.memory.knows_collected_files(self.collects(), self.inputs.options.has_rules_file)
    }

    /// Whether this host still has to learn which deploy it runs, or to expand its site.
    pub(super) fn lacks_program(&self) -> bool {
        !self.active.has_graph()
            && (self.inputs.options.follows_deploys || self.source().is_unexpanded())
    }

    /// Whether this host has neither a program nor an error in its place.
    pub fn is_undecided(&self) -> bool {
        self.lacks_program() && self.active_error.is_none()
    }

    /// Whether the graph has all exports of other hosts, and the store has those of this host.
    /// `undo_waits` says that an undo will be decided once the graph is whole.
    pub fn has_exchanged(&self, undo_waits: bool) -> bool {
        self.exchange_wait(undo_waits).is_none()
    }

    /// What [`Self::has_exchanged`] waits for.
    pub fn exchange_wait(&self, undo_waits: bool) -> Option<ExchangeWait> {
        if self.is_undecided() {
            return Some(ExchangeWait::Deploy);
        }
        if !self.knows_labels() {
            return Some(ExchangeWait::Store(StoreState::Syncing));
        }
        if self.publication.count == 0 && !self.collects() {
            return None;
        }

        let view = self.inputs.usable_exports();
        if view.state != StoreState::Live {
            return Some(ExchangeWait::Store(view.state));
        }
        if !self.has_read_topics() {
            return Some(ExchangeWait::Unread);
        }
        match &view.coming {
            Some(ComingChange::Download) => return Some(ExchangeWait::Download),
            Some(ComingChange::Overdue(host)) => return Some(ExchangeWait::Grace(host.clone())),
            None if view.partial => return Some(ExchangeWait::OtherPublisher),
            None => {}
        }
        if !self.has_published() {
            return Some(ExchangeWait::Unpublished(self.unpublished()));
        }

        // A plan that fails cannot advance the rules.
        if self.active_error.is_none() {
            let mut rules = self.program().full_rules();
            if self.planner().is_waiting() {
                return Some(ExchangeWait::Rules);
            }
            if self.planner().is_unread() && rules.any(|rule| rule.gather.is_some()) {
                return Some(ExchangeWait::Unread);
            }
        }
        match self.completeness.state {
            GraphState::Lacking { has_purge } if has_purge || undo_waits => {
                self.completeness.settles_at.map(ExchangeWait::Settling)
            }
            _ => None,
        }
    }
}
