//! Starts a run that the engine has requested, once [`super::run_queue`] has room for it.
//!
//! Several parts of the executor may restrict the run first: it may have to wait, or may only check
//! its resource without changing it. Then [`super::runs`] executes the run.
//!
//! - A *prerequisite*, such as a mount or a package, may be missing.
//! - The *services* protect a service from restarts until its turn in a rolling restart.
//! - The *brake* slows down resources that keep triggering each other.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::Executor;
use super::prerequisites::Obstacle;
use super::received::ResourceForRun;
use super::run::ReadyRun;
use super::run_queue::QueuedRun;
use quorate_base::events::Cause;
use quorate_base::spec::Fields;
use quorate_engine::graph::catalog;
use quorate_engine::scheduler::brake::Start;
use quorate_engine::scheduler::{Event, RunId, VertexId};
use quorate_kinds::kind::{Context, EditCache, InGraph, Resource, SentValues};
use quorate_kinds::ledger::Recorder;
use quorate_machine::directory::OpenDirectories;
use quorate_services::RunTerms;

/// The terms of a run, which the steps of [`Executor::start_run`] adjust in turn.
struct RunDraft {
    vertex: VertexId,
    run: RunId,
    /// Whether another resource has triggered the run through `notify`.
    refresh: bool,
    /// The resource, with the values from `recv` filled in.
    resource: Arc<dyn Resource>,
    /// A wrapper that runs in place of `resource`, for example to `validate` its change.
    guarded: Option<Arc<dyn Resource>>,
    /// Records the run's changes in the ledger, so that they can be undone.
    recorder: Option<Arc<Recorder>>,
    /// The values from `recv`, in case the run has to wait and start again.
    received: Option<Fields>,
    /// Whether the run may change the host. Otherwise it only checks.
    apply: bool,
    /// Whether the run must wait for missing mounts and packages.
    needs_prerequisites: bool,
    /// Whether the resource is checked periodically (`poll`), and so has no watches.
    is_polled: bool,
    /// Whether a received value has changed the paths that the resource must watch.
    needs_new_watches: bool,
    timeout: Option<Duration>,
    /// How long the brake makes the run wait.
    delay: Duration,
    /// The directory to which a collect rule confines the resource.
    within: Option<Arc<Path>>,
}

impl Executor {
    /// Starts a run. The caller must send the returned event to the engine: it reports that the run
    /// has failed before it began, or that the resource's watches have failed or work again.
    pub(super) async fn start_run(&mut self, queued: QueuedRun) -> Option<Event> {
        let mut draft = match self.draft_run(queued) {
            ControlFlow::Continue(draft) => draft,
            ControlFlow::Break(failure) => return failure,
        };

        if draft.needs_prerequisites
            && let Some(Obstacle { why, is_temporary }) =
                self.find_obstacle(&draft.vertex, &*draft.resource)
        {
            if is_temporary {
                self.park_run(draft, why);
                return None;
            }
            // No other run can remove the obstacle, so this run only checks its resource.
            self.prerequisites.checking.insert(draft.run, why);
            draft.apply = false;
        }

        if draft.needs_new_watches {
            self.causes.set_next_cause(&draft.vertex.resource, Cause::Refresh);
        }

        // The services may turn the run into a refresh, and the brake must know that.
        self.apply_service_terms(&mut draft);
        self.apply_brake(&mut draft);

        // The watches come before the run, so that no change after its check is missed.
        let watch_event = self.update_stale_watches(&draft).await;
        self.launch_run(draft);
        watch_event
    }

    /// Looks up the resource and fills in the values that it receives. Breaks with the event of a
    /// failed run, or with `None` if the vertex has left the graph.
    fn draft_run(&mut self, queued: QueuedRun) -> ControlFlow<Option<Event>, RunDraft> {
        let QueuedRun { vertex, run, refresh, received } = queued;
        let fail = |vertex, result| {
            ControlFlow::Break(Some(Event::Finished { vertex, run, result, sent: Fields::new() }))
        };
        if let Err(why) = self.begin_attempt(&vertex) {
            return fail(vertex, Err(why));
        }
        let may_change = self.services.held.may_change(&mut self.engine, &vertex, run);
        let Some(declared) = self.engine.vertex(&vertex) else { return ControlFlow::Break(None) };

        let kept_values = if received.is_empty() { None } else { Some(received.clone()) };
        let ResourceForRun { result, rearm: needs_new_watches } =
            self.received.resource(&vertex, declared, received);
        let resource = match result {
            Ok(resource) => resource,
            Err(why) => {
                let result = Err(why);
                self.log_result(&vertex, &result, refresh, &[]);
                return fail(vertex, result);
            }
        };
        // A health monitor must check the resource with the values that it has received.
        if !declared.receives.is_empty() {
            let no_values = Fields::new();
            let values = kept_values.as_ref().unwrap_or(&no_values);
            self.monitors.follow(&declared.id, &declared.fields, Some(values), &*resource);
        }

        let apply = may_change && !declared.meta.noop;
        ControlFlow::Continue(RunDraft {
            recorder: self.safeguards.recorder(declared),
            guarded: self.safeguards.guarded(declared, &resource),
            vertex,
            run,
            refresh,
            resource,
            received: kept_values,
            apply,
            needs_prerequisites: apply && declared.meta.autoedge,
            is_polled: declared.meta.poll.is_some(),
            needs_new_watches,
            timeout: declared.meta.timeout,
            delay: Duration::ZERO,
            within: declared.origin.within(),
        })
    }

    /// Sets a run aside, because another run may still create its missing prerequisite.
    fn park_run(&mut self, draft: RunDraft, why: String) {
        let RunDraft { vertex, run, refresh, received, .. } = draft;
        self.notes.set(&vertex.resource, Some(why));
        let received = received.unwrap_or_default();
        self.prerequisites.parked.push(QueuedRun { vertex, run, refresh, received });
    }

    /// Adds a postponed refresh, and forbids the run to restart or stop protected services.
    fn apply_service_terms(&mut self, draft: &mut RunDraft) {
        let id = &draft.vertex.resource;
        let RunTerms { refresh, protected } =
            self.services.held.start_run(id, draft.run, draft.refresh);
        draft.refresh = refresh;
        if let Some(services) = protected {
            self.notes.permits().withhold(id, services);
        }
    }

    /// Lets the brake delay the run, or reduce it to a check.
    fn apply_brake(&mut self, draft: &mut RunDraft) {
        let Start { delay, only_checks } =
            self.begin_braked_run(&draft.vertex, draft.refresh, &*draft.resource);

        // The delay counts towards the timeout.
        draft.delay = draft.timeout.map_or(delay, |timeout| delay.min(timeout / 4));

        if only_checks {
            draft.apply = false;
            // Even a dry run of Puppet's compiler would produce a new catalog, so skip it.
            if catalog::is_compiler(&draft.vertex.resource) {
                draft.guarded = Some(catalog::outdated());
            }
        }
    }

    /// Replaces the watches if the resource needs different ones than in its previous run.
    async fn update_stale_watches(&mut self, draft: &RunDraft) -> Option<Event> {
        if draft.is_polled {
            return None;
        }
        let RunDraft { vertex, resource, .. } = draft;
        let have_moved =
            || resource.watches_vary() && !self.watches.has_exactly(vertex, &resource.watches());
        if draft.needs_new_watches || have_moved() {
            return self.replace_watches(vertex, &**resource).await;
        }
        None
    }

    /// Hands the run to a task, to the group of edits of its file, or to the thread pool.
    fn launch_run(&mut self, mut draft: RunDraft) {
        let context = self.build_context(&mut draft);
        let RunDraft { vertex, run, refresh, resource, guarded, apply, timeout, delay, .. } = draft;
        let edited_file = resource.edit_group();
        let is_guarded = guarded.is_some();
        let resource = guarded.unwrap_or(resource);
        self.failed_changes.run_starts(&vertex, &*resource);

        // A deploy on trial (commit-confirm) checks the store before and after a risky run. Edits
        // of the same file are grouped, unless the brake delays them.
        let ready = ReadyRun { vertex, run, resource, context };
        let id = &ready.vertex.resource;
        if apply && let Some(checks) = self.begin_trial_checks(id, run, refresh, timeout) {
            self.runs.start_task(ready, delay, Some(checks));
        } else if let Some(file) = edited_file
            && delay.is_zero()
        {
            self.runs.start_edit(ready, file, is_guarded);
        } else {
            self.runs.start(ready, delay);
        }
    }

    /// Builds the context for the resource's code. Takes `recorder` and `within` out of `draft`.
    fn build_context(&mut self, draft: &mut RunDraft) -> Context {
        let surroundings = &self.surroundings;
        let paths = self.running.paths.clone();
        Context {
            store: surroundings.store.clone(),
            host: surroundings.host.clone(),
            labels: surroundings.labels.clone(),
            state_dir: surroundings.state_dir.clone(),
            apply: draft.apply,
            refresh: draft.refresh,
            outbox: SentValues::default(),
            managed: paths
                .with_whole_graph(surroundings.is_graph_whole)
                .with_purge_of_old_files(surroundings.may_purge_old_files),
            mover: self.watches.mover(&draft.vertex),
            directories: OpenDirectories::default(),
            within: draft.within.take(),
            recorder: if draft.apply { draft.recorder.take() } else { None },
            validation: None,
            replaces: None,
            edits: None,
            cache: EditCache::default(),
            in_graph: InGraph {
                id: draft.vertex.resource.clone(),
                graph: self.running.graph.clone(),
                notes: self.notes.clone(),
            },
            cancel: CancellationToken::new(),
        }
    }
}
