//! Connects the agent's event loop to the tasks that exchange exports with other hosts. The loop
//! uses this module to publish this host's exports and to watch the store for exports to collect.
//! The loop also gets this host's labels from here.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::convergence::Reports;
use super::site::depends_on_labels;
use super::{ExchangeTasks, ExportsView};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::CollectRule;
use quorate_exchange::desired::own_exports::OwnExport;
use quorate_exchange::exchange::Site;
use quorate_exchange::exchange::convergence::ConvergenceRecord;
use quorate_exchange::exchange::publish::plan::WantedExport;
use quorate_exchange::exchange::roster::interest::Interest;
use quorate_resources::graph::Program;
use quorate_template::matching::ThisHost;

/// Connects the agent's loop to the tasks that publish and follow exports.
pub(in crate::agent) struct Exchange {
    pub(in crate::agent) tasks: ExchangeTasks,
    /// The latest site data: host labels, decommissioned hosts and the policy.
    sites: watch::Receiver<Arc<Site>>,
    /// The value of `sites` that was used to build the running graph.
    pub(in crate::agent) site: Arc<Site>,
    /// This host, with its labels.
    pub(in crate::agent) me: ThisHost,
    /// The convergence records of other hosts.
    pub(in crate::agent) heard: watch::Receiver<Reports>,
    /// Whether `--noop` prevents publishing.
    noop: bool,
    /// How many exports this host wants to publish.
    pub(in crate::agent) wanted: usize,
    /// An export can be tied to a resource on this host. Such an export is not published until the
    /// resource starts to run. This map holds the waiting exports. The key is the ID of the
    /// resource. The value is the index of the export in `tasks.publish`.
    awaited: HashMap<ResourceId, usize>,
    /// The kinds whose exports an mcl program lists.
    listed: Vec<&'static str>,
}

/// Notifies the agent's loop of a change in the exports or in the site data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::agent) enum ExchangeEvent {
    /// The exports of some host have changed.
    Exports,
    /// The site data has changed: host labels, the policy, or the list of decommissioned hosts.
    Site,
    /// The publishing status of this host's own exports has changed.
    Published,
}

impl Exchange {
    pub(in crate::agent) fn new(
        tasks: ExchangeTasks,
        host: HostName,
        noop: bool,
        sites: watch::Receiver<Arc<Site>>,
        heard: watch::Receiver<Reports>,
    ) -> Self {
        let me = ThisHost { key: tasks.key.clone(), ..ThisHost::new(host) };
        let (site, awaited) = (Arc::default(), HashMap::new());
        Exchange { tasks, sites, site, me, heard, noop, wanted: 0, awaited, listed: Vec::new() }
    }

    /// Waits for the next event. Dropping the future loses no event.
    pub(in crate::agent) async fn next(&mut self) -> ExchangeEvent {
        tokio::select! {
            Ok(()) = self.tasks.exports.changed() => ExchangeEvent::Exports,
            Ok(()) = self.sites.changed() => ExchangeEvent::Site,
            Ok(()) = self.tasks.published.changed() => ExchangeEvent::Published,
            else => std::future::pending().await,
        }
    }

    /// Waits up to `patience` for this host's labels, which templates need. Returns true if the
    /// labels arrive in time. The caller must then call [`Exchange::take_site`] to use the labels.
    /// If the graph file has no templates, returns false without waiting.
    pub(in crate::agent) async fn knows_site_within(
        &mut self,
        program: &Program,
        patience: Duration,
    ) -> bool {
        let needed = program.resources.iter().any(|one| one.fields.contains_key("template"));
        let complete = self.sites.wait_for(|site| site.complete);
        needed && matches!(tokio::time::timeout(patience, complete).await, Ok(Ok(_)))
    }

    /// Switches to the latest labels and policy. Returns true if this host's labels have changed.
    pub(in crate::agent) fn take_site(&mut self) -> bool {
        self.site = Arc::clone(&self.sites.borrow_and_update());
        let labels = self.site.labels(&self.me.host);
        let relabelled = labels != self.me.labels;
        self.me = ThisHost { labels, ..self.me.clone() };
        relabelled
    }

    /// True if the labels and the policy have been read, or if `program` does not depend on labels.
    pub(in crate::agent) fn knows_site_for(&self, program: &Program) -> bool {
        self.site.complete || !depends_on_labels(program)
    }

    /// Returns the exports of all hosts. Until the agent has read the export policy, returns an
    /// empty view instead.
    pub(in crate::agent) fn known_exports(&mut self) -> ExportsView {
        let view = self.tasks.exports.borrow_and_update();
        match self.site.complete {
            true => view.clone(),
            false => ExportsView::default(),
        }
    }

    /// Whether the exports have changed since the agent last read them.
    pub(in crate::agent) fn has_new_exports(&self) -> bool {
        self.tasks.exports.has_changed().unwrap_or(false)
    }

    /// Also watches the exports of these kinds, even if no rule selects them.
    pub(in crate::agent) fn list(&mut self, kinds: Vec<&'static str>, program: &Program) {
        if self.listed != kinds {
            self.listed = kinds;
            self.follow(program);
        }
    }

    /// Watches the store for exports that match the collect rules of `program`.
    pub(in crate::agent) fn follow(&self, program: &Program) {
        let all_of = |kind: &&str| CollectRule::Legacy {
            kind: (*kind).to_owned(),
            pattern: None,
            span: Default::default(),
        };
        let rules =
            Vec::from_iter(program.collect.iter().cloned().chain(self.listed.iter().map(all_of)));
        let interest = Some(Interest::of(&rules, self.me.clone()));
        self.tasks.follower.interest.send_if_modified(|before| {
            let differs = *before != interest;
            *before = interest;
            differs
        });
    }

    /// Publishes the exports in `own`. An export that is tied to a local resource is delayed until
    /// that resource starts to run. The callback `had_its_turn` says whether a resource has already
    /// started. If a resource starts later, the caller must call [`Exchange::turns_came`].
    ///
    /// If `own` `may_lack_exports`, the stored exports that it does not name stay.
    pub(in crate::agent) fn publish(
        &mut self,
        mut own: Vec<WantedExport>,
        may_lack_exports: bool,
        had_its_turn: impl Fn(&ResourceId) -> bool,
    ) {
        // The list can contain the same export twice. The store holds it only once, so count it
        // once.
        let names = own.iter().map(|one| (&one.channel, &one.kind, &one.name));
        self.wanted = names.collect::<BTreeSet<_>>().len();
        self.awaited.clear();
        for (at, one) in own.iter_mut().enumerate() {
            one.awaits = one.awaits.take().filter(|id| !had_its_turn(id));
            self.awaited.extend(one.awaits.clone().map(|id| (id, at)));
        }
        own.extend(may_lack_exports.then(WantedExport::all_others));
        // Publish nothing until the export policy has been read, so that a forbidden export never
        // reaches the store.
        let own = self.site.complete.then_some(own);
        self.tasks.publish.send_if_modified(|before| {
            let differs = *before != own;
            *before = own;
            differs
        });
    }

    /// Returns the number of delayed exports. With `export: true`, this host both runs a resource
    /// and exports it. The export is delayed until the resource's dependencies have succeeded and
    /// the resource starts to run.
    pub(in crate::agent) fn awaited(&self) -> usize {
        self.awaited.len()
    }

    /// Forgets the delayed exports, so that a later call to [`Exchange::turns_came`] does not
    /// publish them. Call this before the list of exports is replaced.
    pub(in crate::agent) fn forget_awaited(&mut self) {
        self.awaited.clear();
    }

    /// Publishes the exports that were waiting for the resources in `ids`. Call this when those
    /// resources start to run.
    pub(in crate::agent) fn turns_came(&mut self, ids: &[ResourceId]) {
        let ready: Vec<usize> = ids.iter().filter_map(|id| self.awaited.remove(id)).collect();
        if ready.is_empty() {
            return;
        }
        self.tasks.publish.send_if_modified(|own| {
            let Some(own) = own else { return false };
            let mut differs = false;
            for at in ready {
                differs |= own.get_mut(at).is_some_and(|one| one.awaits.take().is_some());
            }
            differs
        });
    }

    /// Whether the publisher has given up on this export, at least for now.
    pub(in crate::agent) fn has_refused(&self, own: &OwnExport) -> bool {
        self.tasks.published.borrow().refused.contains(&own.export.address)
    }

    /// Whether this export is still delayed (see [`Exchange::awaited`]).
    pub(in crate::agent) fn delays(&self, own: &OwnExport) -> bool {
        own.awaits.as_ref().is_some_and(|id| self.awaited.contains_key(id))
    }

    /// Why the exports will soon change without a write to the store.
    pub(in crate::agent) fn waits_for(&self) -> Option<String> {
        self.tasks.exports.borrow().waits_for.clone()
    }

    /// How many of this host's exports are missing from the store. The count excludes delayed
    /// exports (see [`Exchange::awaited`]).
    pub(in crate::agent) fn unpublished(&self) -> usize {
        let published = self.tasks.published.borrow().settled(self.awaited.len());
        if self.noop { 0 } else { self.wanted.saturating_sub(published) }
    }

    /// True if the store seems to have been replaced or restored. The agent then ignores the
    /// exports in the store.
    pub(in crate::agent) fn distrusts_store(&self) -> bool {
        self.tasks.exports.borrow().doubt.is_some()
    }

    /// Whether the latest view of the exports is complete (see [`Exchange::hears`]).
    pub(in crate::agent) fn hears_all(&self) -> bool {
        self.hears(&self.tasks.exports.borrow())
    }

    /// Whether `view` is complete. It must cover every topic (channel and kind) that the collect
    /// rules need. In addition, the exports of every online host must have fully arrived.
    pub(in crate::agent) fn hears(&self, view: &ExportsView) -> bool {
        let wanted = self.tasks.follower.interest.borrow().as_ref().map(Interest::slots);
        wanted.is_some_and(|slots| slots.is_subset(&view.slots)) && !view.partial
    }

    /// Whether `view` contains this host's own exports, which the host reads back from the store.
    /// The check covers only the topics (channel and kind) that the host watches.
    pub(in crate::agent) fn hears_itself(&self, view: &ExportsView, program: &Program) -> bool {
        if self.noop {
            return true;
        }
        let published = self.tasks.publish.borrow();
        let Some(own) = published.as_ref() else {
            return program.resources.iter().all(|one| one.export.is_none());
        };
        let ours = view.exports.iter().map(|one| &one.address);
        let ours = ours.filter(|address| address.from == self.me.host);
        let there: BTreeSet<_> = ours.map(|one| (&one.channel, &one.kind, &one.name)).collect();
        let expected = own.iter().filter(|one| one.problem.is_none() && one.awaits.is_none());
        let mut expected = expected.filter(|one| view.slots.contains(&one.slot()));
        expected.all(|one| there.contains(&(&one.channel, &one.kind, &one.name)))
    }

    /// Whether the store has all exports of this host.
    ///
    /// If this host collects its own exports, the result stays false until the host has read them
    /// back from the store.
    ///
    /// Publishing can fail with an error that a retry cannot fix. The agent logs such an error.
    /// This method then returns true even if exports are missing, so that the agent does not wait
    /// for them forever.
    pub(in crate::agent) fn has_published(&self, program: &Program) -> bool {
        let ours = self.tasks.published.borrow();
        let refused = !ours.messages.is_empty() && !ours.retrying;
        let all = ours.settled(self.awaited.len()) >= self.wanted;
        let heard = || {
            program.collect.is_empty() || self.hears_itself(&self.tasks.exports.borrow(), program)
        };
        self.noop || refused || (all && heard())
    }

    /// Publishes this host's convergence record.
    pub(in crate::agent) fn publish_convergence(&self, record: ConvergenceRecord) {
        let record = Some(record);
        self.tasks.convergence.send_if_modified(|before| {
            let differs = *before != record;
            *before = record;
            differs
        });
    }
}
