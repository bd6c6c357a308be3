//! Decides which exports this host publishes, and whether the store has them.
//!
//! With `export: true`, an export waits for the same dependencies as its resource. So it is delayed
//! until that resource starts to run.
//! With `while`, it also needs an [`Offer`] of the gate.
//!
//! An export that comes after an `exec` is published even if `ifcmd` skips the command. A test that
//! must block the export therefore belongs in the command itself.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::{Desired, Effect, Inputs, Message, Task};
use crate::exchange::PublishView;
use quorate_base::ident::{HostName, ResourceId};
use quorate_engine::scheduler::Engine;
use quorate_exchange::desired::{self, own_exports::OwnExport};
use quorate_exchange::exports::Address;
use quorate_exchange::exports::drains::backends::{self, Backends};
use quorate_exchange::exports::publish::wanted::WantedExport;
use quorate_kinds::kind::WAITS;
use quorate_protocol::status::State;
use quorate_services::Offer;

#[derive(Default)]
pub(super) struct Publication {
    /// The list that the publisher has.
    wanted: Option<Vec<WantedExport>>,
    /// The number of different exports.
    pub(super) count: usize,
    /// The index of the export that waits for each resource.
    delayed: HashMap<ResourceId, usize>,
    pub(super) published: PublishView,
    /// Whether this host has yet to read one of the `wanted` exports back. The loop asks after each
    /// event, so the answer is kept up to date instead of being searched for.
    has_unread_export: bool,
    /// What the gate has decided about the exports with `while`.
    offers: BTreeMap<Address, Offer>,
    /// These exports as the records of their services have them.
    backends: Backends,
    /// The same as the site has last declared them.
    declared: BTreeMap<Address, WantedExport>,
}

impl Publication {
    /// Ends the wait of the export that belongs to this resource, and returns its index.
    pub(super) fn release(&mut self, id: &ResourceId, inputs: &Inputs) -> Option<usize> {
        let index = self.delayed.remove(id)?;
        let export = self.wanted.as_mut()?.get_mut(index)?;
        export.awaits = None;
        self.has_unread_export |= is_unread(export, inputs);
        Some(index)
    }

    /// Call this when the wanted exports or those in the store have changed.
    pub(super) fn find_unread_exports(&mut self, inputs: &Inputs) {
        let mut wanted = self.wanted.iter().flatten();
        self.has_unread_export = wanted.any(|export| is_unread(export, inputs));
    }

    /// What the store must have for a declared export with `while`: its recorded version, and any
    /// that it is going to replace under another name.
    fn versions_of(&mut self, declared: WantedExport, me: &HostName) -> Vec<WantedExport> {
        let address = declared.address(me);
        let renamed = self
            .backends
            .iter()
            .filter(|(old, backend)| backend.declared_as == address && **old != address);
        let addresses =
            Vec::from_iter(renamed.map(|(old, _)| old.clone()).chain([address.clone()]));

        let mut versions = Vec::new();
        for address in addresses {
            let offer = *self.offers.entry(address.clone()).or_insert(Offer::Keep);
            let content = self.backends.get(&address).and_then(|backend| backend.content.clone());
            let Address { channel, kind, name, .. } = address;
            let mut export = WantedExport { channel, kind, name, ..declared.clone() };
            match (offer, content) {
                (Offer::Withdraw, _) => continue,
                (Offer::Publish, Some(content)) => {
                    // A recorded version has been published before, and waits for nothing new.
                    if export.name != declared.name || export.fields != content.fields {
                        export.awaits = None;
                    }
                    export.fields = content.fields;
                    export.labels = content.labels;
                }
                _ => {
                    // No resource has this ID, so the store keeps what it has.
                    let name = format!("{}/{}", export.topic(), export.name);
                    export.awaits = Some(ResourceId::new(WAITS, name));
                }
            }
            versions.push(export);
        }
        versions
    }

    /// The exports of the services that the site has taken away, and that wait for their turn to
    /// stop. `present` has the addresses of all declared exports.
    fn versions_of_leaving(
        &mut self,
        present: &BTreeSet<Address>,
        me: &HostName,
    ) -> Vec<WantedExport> {
        let has_backend = |address: &Address| {
            self.backends.get(address).is_some_and(|backend| backend.declared_as == *address)
        };
        self.declared.retain(|address, _| present.contains(address) || has_backend(address));

        let leaving = self.declared.iter().filter(|(address, _)| !present.contains(address));
        let mut versions = Vec::new();
        for export in Vec::from_iter(leaving.map(|(_, export)| export.clone())) {
            versions.extend(self.versions_of(WantedExport { awaits: None, ..export }, me));
        }
        versions
    }

    pub(super) fn is_delayed(&self, own: &OwnExport) -> bool {
        self.offers.get(&own.export.address) == Some(&Offer::Keep)
            || own.awaits.as_ref().is_some_and(|id| self.delayed.contains_key(id))
    }

    pub(super) fn is_withheld(&self, own: &OwnExport) -> bool {
        self.offers.get(&own.export.address) == Some(&Offer::Withdraw)
    }

    pub(super) fn was_rejected(&self, own: &OwnExport) -> bool {
        self.published.refused.contains(&own.export.address)
    }
}

/// Whether an export is ready, and missing from a topic that this host follows.
fn is_unread(export: &WantedExport, inputs: &Inputs) -> bool {
    let view = &inputs.exports;
    let is_ready = export.problem.is_none() && export.awaits.is_none();
    if !is_ready || !view.slots.contains(&export.topic()) {
        return false;
    }
    let address = export.address(&inputs.me.host);
    view.exports.binary_search_by(|read| read.address.cmp(&address)).is_err()
}

impl Desired {
    pub(super) fn schedule_publication(&mut self) {
        // A run of the new graph must not release an old export, which may lack a new `seal`.
        self.publication.delayed.clear();
        // The gate has not seen the new graph, which may restart the service first.
        self.publication.offers.retain(|_, offer| *offer != Offer::Publish);
        self.tasks.insert(Task::Publish);
    }

    pub fn set_offers(&mut self, offers: &BTreeMap<Address, Offer>, backends: &Backends) {
        if self.publication.offers != *offers || self.publication.backends != *backends {
            self.publication.offers.clone_from(offers);
            self.publication.backends.clone_from(backends);
            self.tasks.insert(Task::Publish);
        }
    }

    /// Whether the store has this export. The publisher only counts those that keep their version.
    pub fn is_published(&self, address: &Address) -> bool {
        // Building an address costs far more than comparing a name.
        let wanted = self.publication.wanted.iter().flatten();
        let mut namesakes = wanted.filter(|export| export.name == address.name);
        match namesakes.find(|export| export.address(&self.inputs.me.host) == *address) {
            Some(export) if export.awaits.is_some() => self.publication.published.stays > 0,
            Some(_) => {
                self.has_published() && !self.publication.published.refused.contains(address)
            }
            None => false,
        }
    }

    /// Whether an export cannot be published, or waits for a resource that cannot run.
    pub fn is_refused(&self, address: &Address, engine: &Engine) -> bool {
        let Publication { published, delayed, wanted, .. } = &self.publication;
        let is_stuck = |(id, index): (&ResourceId, &usize)| {
            let export = wanted.as_ref().and_then(|wanted| wanted.get(*index));
            engine.state_of(id) == Some(State::Blocked)
                && export.is_some_and(|export| export.address(&self.inputs.me.host) == *address)
        };
        (!published.retrying && published.refused.contains(address))
            || (engine.bad() > 0 && delayed.iter().any(is_stuck))
    }

    pub(super) fn publish(&mut self, engine: &Engine) {
        // The exports and rules from before the restart stay until a version has a graph.
        if !self.active.has_graph() {
            return;
        }
        let Inputs { me, operator_settings, .. } = &self.inputs;
        let source = &self.active.source;
        let wanted = desired::exports(&source.program, me, &operator_settings.policy);
        if !wanted.is_empty() {
            for spec in &source.program.resources {
                if let Some(text) = spec.export_surprises(me).into_iter().next() {
                    self.effects.push_back(Effect::Log(Message::Surprise(spec.id.clone(), text)));
                }
            }
        }

        let publication = &mut self.publication;
        let mut exporters = backends::exporters(&source.program, me).into_iter();
        let mut offered = Vec::with_capacity(wanted.len());
        let mut present = BTreeSet::new();
        if !publication.declared.is_empty() {
            present.extend(wanted.iter().map(|export| export.address(&me.host)));
        }
        let leaving = publication.versions_of_leaving(&present, &me.host);
        for export in wanted {
            if exporters.next().and_then(backends::health_terms).is_some() {
                publication.declared.insert(export.address(&me.host), export.clone());
                offered.extend(publication.versions_of(export, &me.host));
            } else {
                offered.push(export);
            }
        }
        offered.extend(leaving);
        let mut wanted = offered;
        let names = wanted.iter().map(|export| (&export.channel, &export.kind, &export.name));
        publication.count = names.collect::<BTreeSet<_>>().len();
        publication.delayed.clear();
        for (index, export) in wanted.iter_mut().enumerate() {
            export.awaits.take_if(|id| engine.was_run(id));
            if let Some(id) = &export.awaits {
                publication.delayed.insert(id.clone(), index);
            }
        }
        if source.lacks_a_result() {
            wanted.push(WantedExport::all_others());
        }

        // Before the policy is known, a forbidden export could reach the store.
        if operator_settings.complete && publication.wanted.as_ref() != Some(&wanted) {
            publication.wanted = Some(wanted.clone());
            publication.find_unread_exports(&self.inputs);
            self.effects.push_back(Effect::Publish(wanted));
        }
        self.subscribe(self.program().collect.clone());
    }

    pub fn has_delayed_exports(&self) -> bool {
        !self.publication.delayed.is_empty()
    }

    /// The resources whose exports wait until they run. The gate explains those with `while`.
    pub fn delayed_exports(&self) -> BTreeSet<&ResourceId> {
        self.publication.delayed.keys().filter(|id| id.kind() != WAITS).collect()
    }

    /// How many exports of this host are neither in the store nor delayed.
    pub fn unpublished(&self) -> usize {
        if self.inputs.options.overrides.noop {
            return 0;
        }
        let Publication { count, delayed, published, .. } = &self.publication;
        count.saturating_sub(published.settled(delayed.len()))
    }

    /// Whether this host has read its own exports back, as far as it follows their topics.
    pub(super) fn has_read_own_exports(&self) -> bool {
        if self.inputs.options.overrides.noop {
            return true;
        }
        if self.publication.wanted.is_none() {
            return self.program().resources.iter().all(|spec| spec.export.is_none());
        }
        !self.publication.has_unread_export
    }

    /// The agent does not wait for an export after an error that no retry can fix.
    pub(super) fn has_published(&self) -> bool {
        let published = &self.publication.published;
        let has_given_up = !published.messages.is_empty() && !published.retrying;
        has_given_up
            || (self.unpublished() == 0 && (!self.collects() || self.has_read_own_exports()))
    }
}
