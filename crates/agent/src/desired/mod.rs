//! Decides which version of the site runs, with which exports. This folder is pure.
//!
//! The methods here only note a new input. [`Desired::next_effect`] then prepares a candidate,
//! commits it, and returns what the caller must do. The event loop carries these effects out on the
//! machine, and the simulation on its own disks and store.

mod commit;
mod completeness;
mod effect;
mod memory;
mod prepare;
mod publication;
#[cfg(test)]
mod tests;
mod withdrawals;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use self::completeness::Completeness;
pub use self::completeness::ExchangeWait;
pub use self::effect::{Effect, Message, Run};
pub use self::memory::{Memory, StateFile};
use self::prepare::Version;
pub use self::prepare::{Inputs, Options};
use self::publication::Publication;
use self::withdrawals::Withdrawals;
use super::exchange::operator_settings::depends_on_labels;
use super::exchange::{ExportsView, PublishView};
use super::graph_file::read::{FileChange, FileRefused, ParsedFile};
use super::graph_file::site::LoadedSite;
use quorate_base::facts::Facts;
use quorate_base::ident::ResourceId;
use quorate_engine::graph::Program;
use quorate_engine::scheduler::Engine;
use quorate_exchange::desired::Planner;
use quorate_exchange::desired::own_exports::OwnExport;
use quorate_exchange::exports::OperatorSettings;
use quorate_exchange::exports::collector::{KeptTemplates, Problems};
use quorate_exchange::exports::roster::interest::Interest;
use quorate_protocol::status::{State, StoreState};
use quorate_site::expand::mcl::Answers;

/// The desired state of one host. Its times count from the start of the agent.
pub struct Desired {
    inputs: Inputs,
    active: Version,
    /// Why the active version has no graph for the present inputs.
    failure: Option<String>,
    newest: Newest,
    /// The last error in the log. Retries do not repeat it.
    logged_error: Option<String>,
    /// The exports that this host follows.
    interest: Option<Interest>,
    completeness: Completeness,
    report: Report,
    memory: Memory,
    publication: Publication,
    withdrawals: Withdrawals,
    tasks: BTreeSet<Task>,
    effects: VecDeque<Effect>,
}

/// The state of the newest file or deploy.
enum Newest {
    Active,
    /// It is about to be tried, or waits for the labels, or until `deadline` for live values.
    Pending {
        source: Arc<ParsedFile>,
        deadline: Option<Duration>,
    },
    /// It has no graph on this host, but may have one with other labels, facts or exports.
    Rejected {
        source: Arc<ParsedFile>,
        error: String,
    },
    Unreadable {
        error: String,
    },
}

/// The work that new inputs cause, in the order in which it is done.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    TryNewest,
    Expand,
    Plan,
    Publish,
    Review,
}

/// What the status says about the exports in the running graph.
#[derive(Default)]
pub struct Report {
    pub store_state: StoreState,
    pub digest: String,
    /// Why certain exports are not applied.
    pub messages: Vec<String>,
    pub problems: Problems,
}

impl Desired {
    pub fn new(source: ParsedFile, inputs: Inputs, memory: Memory) -> Self {
        Desired {
            active: Version::new(source, memory.planner()),
            failure: None,
            newest: Newest::Active,
            logged_error: None,
            interest: None,
            completeness: Completeness::default(),
            report: Report::default(),
            publication: Publication::default(),
            withdrawals: Withdrawals::default(),
            tasks: BTreeSet::from([Task::Plan]),
            effects: VecDeque::new(),
            inputs,
            memory,
        }
    }

    /// Takes a new version of the graph file, or a deploy.
    pub fn offer(&mut self, change: FileChange) {
        let had_error = self.error().is_some();
        self.newest = Newest::Active;
        let source = match change {
            FileChange::Same => {
                if had_error {
                    self.log(Message::Loading(self.program().name.clone()));
                    self.accept_newest();
                    self.tasks.extend([Task::Expand, Task::Plan]);
                }
                return self.follow_queries(None);
            }
            FileChange::Whole(source, warnings) => {
                self.log(Message::Findings(warnings));
                source
            }
        };
        self.newest = Newest::Pending { source: Arc::new(source), deadline: None };
        self.tasks.insert(Task::TryNewest);
    }

    /// Notes that the newest file or deploy cannot be parsed.
    pub fn refuse(&mut self, refused: FileRefused) {
        if self.log_once(&refused) && !self.inputs.options.follows_deploys {
            self.log(Message::ReloadFailed(refused.summary.clone()));
        }
        self.effects.push_back(Effect::Rejected(refused.summary.clone()));
        self.newest = Newest::Unreadable { error: refused.summary };
        self.follow_queries(None);
    }

    /// Takes the labels of all hosts, and the export policy.
    pub fn set_site(&mut self, site: Arc<OperatorSettings>) {
        let labels = site.labels(&self.inputs.me.host);
        let is_relabelled = labels != self.inputs.me.labels;
        self.inputs.me.labels = labels;
        self.inputs.site = site;
        self.join_withdrawals();

        let source = &self.active.source;
        let reads_labels = || source.puppet.is_some() || depends_on_labels(&source.program);
        self.tasks.insert(Task::TryNewest);
        if is_relabelled || source.is_unexpanded() {
            self.tasks.insert(Task::Expand);
        }
        if self.collects() || (is_relabelled && reads_labels()) {
            self.tasks.insert(Task::Plan);
        } else {
            // Even an empty list is published, to withdraw the exports from before a restart.
            self.tasks.extend([Task::Publish, Task::Review]);
        }
    }

    pub fn set_exports(&mut self, exports: ExportsView) {
        if exports.digest != self.inputs.exports.digest {
            self.retry_rejected();
        }
        let draining = exports.requests.iter().flat_map(|(_, request)| request.withdrawn());
        if self.active.planner.set_draining(draining.collect()) {
            self.plan_again();
        }
        self.inputs.exports = exports;
        self.look_at_exports();
    }

    /// Takes its programs from deploys from now on.
    pub(super) fn follow_deploys(&mut self) {
        self.inputs.options.follows_deploys = true;
    }

    pub fn set_facts(&mut self, facts: Arc<Facts>) {
        let old = std::mem::replace(&mut self.inputs.facts, facts);
        self.retry_rejected();
        if let Some(LoadedSite { source, .. }) = self.active.source.site.as_deref()
            && source.relevant_facts(&old) != source.relevant_facts(&self.inputs.facts)
        {
            self.tasks.insert(Task::Expand);
        }
    }

    /// Takes the live values of mcl.
    pub fn set_answers(&mut self, answers: Arc<Answers>) {
        if let Newest::Pending { source, .. } = &self.newest
            && source.queries().keys().all(|query| answers.contains_key(query))
        {
            self.tasks.insert(Task::TryNewest);
        }
        self.inputs.answers = answers;
        self.tasks.insert(Task::Expand);
    }

    /// Takes the value of an `output`. Returns whether it has replaced another value.
    pub fn set_output(&mut self, id: ResourceId, value: &str) -> bool {
        let before = self.inputs.outputs.insert(id, value.to_owned());
        if before.as_deref() == Some(value) {
            return false;
        }
        self.tasks.insert(Task::Expand);
        before.is_some()
    }

    /// Says whether the value that an `output` has just sent is private.
    pub fn set_output_privacy(&mut self, id: &ResourceId, is_private: bool) {
        let all = &mut self.inputs.private_outputs;
        let has_changed = if is_private { all.insert(id.clone()) } else { all.remove(id) };
        if has_changed {
            self.tasks.insert(Task::Expand);
        }
    }

    pub fn set_published(&mut self, published: PublishView) {
        self.publication.published = published;
    }

    /// Lets the result of Puppet's compiler change the active program.
    pub(super) fn revise_catalog<T>(&mut self, revise: impl FnOnce(&mut ParsedFile) -> T) -> T {
        self.active.number += 1;
        revise(Arc::make_mut(&mut self.active.source))
    }

    pub(super) fn plan_again(&mut self) {
        self.tasks.insert(Task::Plan);
    }

    pub(super) fn retry_rejected(&mut self) {
        if matches!(self.newest, Newest::Rejected { .. }) {
            self.tasks.insert(Task::TryNewest);
        }
    }

    /// Gathers these resources with earlier templates, until their services get a turn.
    pub fn keep_templates(&mut self, templates: KeptTemplates) {
        self.active.planner.keep_templates(templates);
        self.plan_again();
    }

    /// Ends the hold of a rule. Returns false if it has none.
    pub fn accept_rule(&mut self, rule: &str) -> bool {
        let was_held = self.active.planner.accept(rule);
        if was_held {
            self.plan_again();
        }
        was_held
    }

    /// Notes that one of [`Run::removals`] has succeeded.
    pub fn note_removed(&mut self, id: &ResourceId) {
        self.active.planner.removed(id);
        self.plan_again();
    }

    /// Notes that an [`Effect::Save`] has failed. `message` is for the status.
    pub fn note_unsaved(&mut self, file: StateFile, message: Option<String>) {
        self.memory.unsaved.insert(file, message);
    }

    /// Notes that a resource has started to run. Returns the index of the export that has waited
    /// for this, in the last [`Effect::Publish`].
    pub fn note_started(&mut self, id: &ResourceId) -> Option<usize> {
        self.publication.release(id)
    }

    /// Lets the rules with `gather` go on without the exports of this host that will not come.
    pub fn review_own_exports(&mut self, engine: &Engine) {
        // An export may come after another rule, which is about to get its first result.
        let is_under_way = |own: &OwnExport| !self.publication.delays(own);
        let expects_result = engine.awaiting_rules() > 0
            && (self.planner().is_unread()
                || self.active.own_exports.missing().iter().any(is_under_way));
        let is_stuck =
            engine.is_quiescent() && !expects_result && self.awaited_answers().next().is_none();
        let will_not_come = |own: &OwnExport| {
            let state = engine.state_of(&own.resource);
            let has_failed = is_stuck || matches!(state, Some(State::Failed | State::Blocked));
            self.publication.has_refused(own)
                || self.publication.withholds(own)
                || (self.publication.delays(own) && has_failed)
        };
        if self.active.own_exports.excuse(will_not_come) {
            self.plan_again();
        }
    }

    /// When to call [`Self::time_came`].
    pub fn next_due(&self) -> Option<Duration> {
        self.next_look().into_iter().chain(self.reload_deadline()).min()
    }

    pub fn time_came(&mut self, now: Duration) {
        if self.next_look().is_some_and(|at| at <= now) {
            self.look_at_exports();
        }
        if self.reload_deadline().is_some_and(|at| at <= now) {
            self.tasks.insert(Task::TryNewest);
        }
    }

    fn next_look(&self) -> Option<Duration> {
        // A plan that fails cannot advance the timers of the rules.
        let rules = self.active.planner.next_look().filter(|_| self.failure.is_none());
        rules.into_iter().chain(self.completeness.settles_at).min()
    }

    fn reload_deadline(&self) -> Option<Duration> {
        match self.newest {
            Newest::Pending { deadline, .. } => deadline,
            _ => None,
        }
    }

    fn look_at_exports(&mut self) {
        let needs_plan = self.collects() || self.failure.is_some();
        self.tasks.insert(if needs_plan { Task::Plan } else { Task::Review });
    }

    fn collects(&self) -> bool {
        !self.program().collect.is_empty()
    }

    /// Whether [`Self::next_effect`] has anything to do.
    pub fn has_work(&self) -> bool {
        !self.tasks.is_empty() || !self.effects.is_empty()
    }

    /// Whether that work may include a whole expansion or compilation.
    pub(super) fn has_long_work(&self) -> bool {
        self.tasks.first().is_some_and(|task| match task {
            Task::TryNewest | Task::Expand => true,
            Task::Plan => !self.planner().is_of(self.active.number, &self.inputs.me),
            Task::Publish | Task::Review => false,
        })
    }

    /// The file or deploy that runs.
    pub fn source(&self) -> &Arc<ParsedFile> {
        &self.active.source
    }

    pub fn program(&self) -> &Arc<Program> {
        &self.active.source.program
    }

    pub fn planner(&self) -> &Planner {
        &self.active.planner
    }

    pub fn inputs(&self) -> &Inputs {
        &self.inputs
    }

    pub fn report(&self) -> &Report {
        &self.report
    }

    /// Why the running graph is not that of the newest file or deploy.
    pub fn error(&self) -> Option<&String> {
        match &self.newest {
            Newest::Rejected { error, .. } | Newest::Unreadable { error } => Some(error),
            Newest::Active | Newest::Pending { .. } => self.failure.as_ref(),
        }
    }

    /// The newer version that waits for the labels, or for live values.
    pub(super) fn pending(&self) -> Option<&Arc<ParsedFile>> {
        match &self.newest {
            Newest::Pending { source, .. } => Some(source),
            _ => None,
        }
    }

    /// The names of the queries that have no answer yet.
    pub(super) fn awaited_answers(&self) -> impl Iterator<Item = &String> {
        let pending = self.pending().map_or(&[][..], |source| source.awaited());
        self.source().awaited().iter().chain(pending)
    }
}
