//! Decides which version of the site runs, with which exports. This folder is pure.
//!
//! A *source* is a parsed graph file or deploy. It is *expanded* with this host's labels and facts
//! into a *program*, which is then *planned* with the exports of other hosts into a *graph*.
//!
//! An mcl program can also read *live values*, such as the content of a file. It asks for them with
//! *queries*, whose *answers* are another input.
//!
//! The methods in this file only record a new input, and schedule the [`Task`]s that it causes.
//! [`Desired::next_effect`] works through those tasks: it prepares a candidate (`prepare.rs`),
//! commits it (`commit.rs`), and returns the [`Effect`]s that the caller must carry out. The event
//! loop does that on the machine, and the simulation on its own disks and store.

mod commit;
mod completeness;
mod effect;
mod inputs;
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
pub use self::effect::{ChangeScope, Effect, Message, Run};
pub use self::inputs::{Inputs, Options};
pub use self::memory::{Memory, StateFile};
use self::prepare::Version;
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
use quorate_exchange::exports::convergence::DigestCoverage;
use quorate_exchange::exports::roster::interest::Interest;
use quorate_protocol::status::{State, StoreState};
use quorate_site::expand::mcl::Answers;

/// The desired state of one host. Its times count from the start of the agent.
pub struct Desired {
    inputs: Inputs,
    /// The version that runs.
    active: Version,
    /// Why the active version has no graph for the present inputs. The errors of a newer version
    /// are in `newest`, and [`Self::error`] reports either.
    active_error: Option<String>,
    newest: Newest,
    /// The last error in the log. Retries do not repeat it.
    last_logged_error: Option<String>,
    /// The exports that this host follows.
    interest: Option<Interest>,
    /// Tracks whether the graph still lacks exports.
    completeness: Completeness,
    report: Report,
    /// The state that survives a restart.
    memory: Memory,
    /// The exports of this host, and whether the store has them.
    publication: Publication,
    /// The exports that operators have withdrawn on purpose: by a deploy, a label or the policy.
    withdrawals: Withdrawals,
    /// The work to do. As a set, it does each task once, however many inputs have caused it.
    tasks: BTreeSet<Task>,
    /// The effects that the caller has not taken yet.
    effects: VecDeque<Effect>,
}

/// The state of the newest file or deploy.
enum Newest {
    /// It is the active version.
    Active,
    /// It is about to be tried, or waits for the labels, or until `deadline` for live values.
    Pending { source: Arc<ParsedFile>, deadline: Option<Duration> },
    /// It has no graph on this host, but may have one with other labels, facts or exports.
    Rejected { source: Arc<ParsedFile>, error: String },
    /// It cannot be parsed.
    Unreadable { error: String },
}

/// The work that new inputs cause, in the order in which it is done.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    /// Try to make the newest file or deploy the active version.
    TryNewest,
    /// Expand the active source again.
    Expand,
    /// Plan the graph of the active program again.
    Plan,
    /// Compute the exports of this host.
    Publish,
    /// Update the [`Report`], and check whether the graph still lacks exports.
    UpdateReport,
}

/// What the status says about the exports in the running graph.
#[derive(Default)]
pub struct Report {
    pub store_state: StoreState,
    /// Hosts compare this digest to check that they have seen the same exports.
    pub digest: String,
    pub coverage: DigestCoverage,
    /// Why certain exports are not applied.
    pub messages: Vec<String>,
    pub problems: Problems,
}

impl Desired {
    /// Starts with `source` as the active version, and schedules its first graph.
    pub fn new(source: ParsedFile, inputs: Inputs, memory: Memory) -> Self {
        Desired {
            active: Version::new(source, memory.planner()),
            active_error: None,
            newest: Newest::Active,
            last_logged_error: None,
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
    pub fn offer_source(&mut self, change: FileChange) {
        match change {
            FileChange::Same => self.return_to_active_version(),
            FileChange::Whole(source, warnings) => {
                self.log(Message::Findings(warnings));
                self.newest = Newest::Pending { source: Arc::new(source), deadline: None };
                self.tasks.insert(Task::TryNewest);
            }
        }
    }

    /// Handles a file that matches the active version, for example after a bad edit was reverted.
    fn return_to_active_version(&mut self) {
        let had_error = self.error().is_some();
        self.newest = Newest::Active;
        if had_error {
            self.log(Message::Loading(self.program().name.clone()));
            self.accept_newest();
            self.tasks.extend([Task::Expand, Task::Plan]);
        }
        self.update_followed_queries();
    }

    /// Notes that the newest file or deploy cannot be parsed. The caller gets [`Effect::Rejected`],
    /// as for any version that does not run. But no new input can help, so there is no retry.
    pub fn set_unreadable_source(&mut self, refused: FileRefused) {
        let is_new_error = self.log_error_once(&refused);
        if is_new_error && !self.inputs.options.follows_deploys {
            self.log(Message::ReloadFailed(refused.summary.clone()));
        }
        self.effects.push_back(Effect::Rejected(refused.summary.clone()));
        self.newest = Newest::Unreadable { error: refused.summary };
        self.update_followed_queries();
    }

    /// Takes the labels of all hosts, and the export policy.
    pub fn set_operator_settings(&mut self, settings: Arc<OperatorSettings>) {
        let labels = settings.labels(&self.inputs.me.host);
        let is_relabelled = labels != self.inputs.me.labels;
        self.inputs.me.labels = labels;
        self.inputs.operator_settings = settings;
        self.recompute_withdrawn_exports();

        // A pending or rejected version may have been waiting for these labels.
        self.tasks.insert(Task::TryNewest);

        let source = &self.active.source;
        let reads_labels = || source.puppet.is_some() || depends_on_labels(&source.program);
        if is_relabelled || source.is_unexpanded() {
            self.tasks.insert(Task::Expand);
        }
        if self.collects() || (is_relabelled && reads_labels()) {
            self.tasks.insert(Task::Plan);
        } else {
            // Even an empty list is published, to withdraw the exports from before a restart.
            self.tasks.extend([Task::Publish, Task::UpdateReport]);
        }
    }

    /// Takes the exports of all hosts.
    pub fn set_exports(&mut self, exports: ExportsView) {
        if exports.digest != self.inputs.exports.digest {
            self.retry_rejected();
        }

        // Other hosts ask this host to confirm that it has dropped the exports that they drain.
        let draining = exports.requests.iter().flat_map(|(_, request)| request.withdrawn());
        let has_draining_changed = self.active.planner.set_draining(draining.collect());
        if has_draining_changed {
            self.plan_again();
        }

        self.inputs.exports = exports;
        self.publication.find_unread_exports(&self.inputs);
        self.schedule_export_check();
    }

    /// Switches from the graph file to deploys.
    pub(super) fn follow_deploys(&mut self) {
        self.inputs.options.follows_deploys = true;
    }

    /// Takes this host's facts. The site is expanded again only if it reads a changed fact.
    pub fn set_facts(&mut self, facts: Arc<Facts>) {
        let old_facts = std::mem::replace(&mut self.inputs.facts, facts);
        self.retry_rejected();
        if let Some(LoadedSite { source, .. }) = self.active.source.site.as_deref()
            && source.relevant_facts(&old_facts) != source.relevant_facts(&self.inputs.facts)
        {
            self.tasks.insert(Task::Expand);
        }
    }

    /// Takes the live values: the answers to the queries of mcl programs.
    pub fn set_answers(&mut self, answers: Arc<Answers>) {
        // A pending version can run as soon as all its queries have an answer.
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
        let previous = self.inputs.outputs.insert(id, value.to_owned());
        if previous.as_deref() == Some(value) {
            return false;
        }
        self.tasks.insert(Task::Expand);
        previous.is_some()
    }

    /// Says whether the value that an `output` has just sent is private.
    pub fn set_output_privacy(&mut self, id: &ResourceId, is_private: bool) {
        let private = &mut self.inputs.private_outputs;
        let has_changed = if is_private { private.insert(id.clone()) } else { private.remove(id) };
        if has_changed {
            self.tasks.insert(Task::Expand);
        }
    }

    /// Takes the publisher's report on this host's exports.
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

    /// Tries a rejected version again, because it may work with the new inputs.
    pub(super) fn retry_rejected(&mut self) {
        if matches!(self.newest, Newest::Rejected { .. }) {
            self.tasks.insert(Task::TryNewest);
        }
    }

    /// Keeps building these resources from their previous `gather` templates.
    ///
    /// For example, a deploy changes the template of a load balancer's configuration, but the
    /// service must wait for its turn in a rolling restart. Until then, its list of backends still
    /// follows the exports, with the old template.
    pub fn keep_templates(&mut self, templates: KeptTemplates) {
        self.active.planner.keep_templates(templates);
        self.plan_again();
    }

    /// Lets a collect rule that keeps its last set of exports use the current ones. Returns false
    /// if the rule was not keeping an old set.
    pub fn accept_rule(&mut self, rule: &str) -> bool {
        let was_held = self.active.planner.accept(rule);
        if was_held {
            self.plan_again();
        }
        was_held
    }

    /// Notes that one of [`Run::removals`] has succeeded.
    pub fn note_removed(&mut self, id: &ResourceId) {
        self.active.planner.note_removal(id);
        self.plan_again();
    }

    /// Notes that an [`Effect::Save`] has failed. `message` is for the status.
    pub fn note_unsaved(&mut self, file: StateFile, message: Option<String>) {
        self.memory.unsaved.insert(file, message);
    }

    /// Notes that a resource has started to run. Returns the index of the export that has waited
    /// for this, in the last [`Effect::Publish`].
    pub fn note_started(&mut self, id: &ResourceId) -> Option<usize> {
        self.publication.release(id, &self.inputs)
    }

    /// Stops waiting for those exports of this host that will never be published.
    ///
    /// A rule with `gather` combines many exports into one resource, such as a list of backends. It
    /// waits for the exports of its own host, so that the list does not lack them at first.
    pub fn stop_waiting_for_stuck_exports(&mut self, engine: &Engine) {
        let is_stuck = self.is_stuck(engine);
        let is_hopeless =
            |export: &OwnExport| will_never_publish(export, &self.publication, engine, is_stuck);
        let has_stopped_waiting = self.active.own_exports.stop_waiting_for(is_hopeless);
        if has_stopped_waiting {
            self.plan_again();
        }
    }

    /// Whether no resource is running, and no input is on its way that could start one.
    fn is_stuck(&self, engine: &Engine) -> bool {
        // A resource may wait for the first result of a collect rule. That result will come if the
        // rule is still reading the store, or only lacks an export that is being published.
        let is_being_published = |export: &OwnExport| !self.publication.is_delayed(export);
        let expects_rule_result = engine.awaiting_rules() > 0
            && (self.planner().is_unread()
                || self.active.own_exports.missing().iter().any(is_being_published));

        let is_idle = engine.is_quiescent() && !expects_rule_result;
        is_idle && self.awaited_answers().next().is_none()
    }

    /// When to call [`Self::handle_timers`].
    pub fn next_due(&self) -> Option<Duration> {
        self.next_export_check().into_iter().chain(self.reload_deadline()).min()
    }

    /// Schedules the tasks whose timers have expired.
    pub fn handle_timers(&mut self, now: Duration) {
        if self.next_export_check().is_some_and(|due| due <= now) {
            self.schedule_export_check();
        }
        if self.reload_deadline().is_some_and(|due| due <= now) {
            self.tasks.insert(Task::TryNewest);
        }
    }

    /// When the exports must be checked again, even if they do not change.
    fn next_export_check(&self) -> Option<Duration> {
        // A plan that fails cannot advance the timers of the rules.
        let rules_due =
            if self.active_error.is_none() { self.active.planner.next_step_at() } else { None };
        [rules_due, self.completeness.settles_at].into_iter().flatten().min()
    }

    /// When a pending version stops waiting for live values.
    fn reload_deadline(&self) -> Option<Duration> {
        match self.newest {
            Newest::Pending { deadline, .. } => deadline,
            _ => None,
        }
    }

    fn schedule_export_check(&mut self) {
        let needs_plan = self.collects() || self.active_error.is_some();
        self.tasks.insert(if needs_plan { Task::Plan } else { Task::UpdateReport });
    }

    /// Whether the active program has a collect rule.
    fn collects(&self) -> bool {
        !self.program().collect.is_empty()
    }

    /// Whether [`Self::next_effect`] has anything to do.
    pub fn has_work(&self) -> bool {
        !self.tasks.is_empty() || !self.effects.is_empty()
    }

    /// Whether that work may take long, because it expands a site or plans a new program.
    pub(super) fn has_long_work(&self) -> bool {
        self.tasks.first().is_some_and(|task| match task {
            Task::TryNewest | Task::Expand => true,
            Task::Plan => !self.planner().has_planned(self.active.number, &self.inputs.me),
            Task::Publish | Task::UpdateReport => false,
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
            Newest::Active | Newest::Pending { .. } => self.active_error.as_ref(),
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
        let pending = self.pending().map(|source| source.awaited()).unwrap_or_default();
        self.source().awaited().iter().chain(pending)
    }
}

/// Whether it is pointless to wait until this export of this host appears in the store.
fn will_never_publish(
    export: &OwnExport,
    publication: &Publication,
    engine: &Engine,
    is_host_stuck: bool,
) -> bool {
    // The publisher has rejected the export, or its service has withdrawn it (see `while`).
    if publication.was_rejected(export) || publication.is_withheld(export) {
        return true;
    }

    // A delayed export is published only when its resource starts to run.
    let state = engine.state_of(&export.resource);
    let cannot_start = is_host_stuck || matches!(state, Some(State::Failed | State::Blocked));
    publication.is_delayed(export) && cannot_start
}
