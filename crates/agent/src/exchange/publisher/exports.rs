//! Writes this host's exports. [`plan`] compares the wanted exports with the stored ones, and this
//! file commits the transactions that it returns.

use std::collections::{BTreeMap, BTreeSet};

use super::Publisher;
use super::state::{PublisherState, StoredChunks};
use crate::exchange::store_timeout::with_timeout;
use crate::exchange::tracker::OwnRecords;
use crate::exchange::{PublishView, Refused, unix_now};
use quorate_base::events::{Action, Event, Kind, journal, word};
use quorate_base::store::{Compare, Op, Rejection, StoreError, Txn};
use quorate_exchange::exports::ExportTopic;
use quorate_exchange::exports::operator_settings::permissions::{ExportPermissions, MissingRight};
use quorate_exchange::exports::publish::plan::{PublishPlan, StoredExports, plan};
use quorate_exchange::exports::publish::wanted::{Sealing, WantedExport};
use quorate_exchange::exports::records::host::Session;
use quorate_exchange::exports::records::keys;
use quorate_exchange::exports::records::record::Life;

impl Publisher {
    /// Writes the wanted exports. This agent must already own the host's presence record.
    pub(super) async fn publish_exports(
        &self,
        state: &mut PublisherState,
        stored: &OwnRecords,
        wanted: &[WantedExport],
        guard: &Compare,
        session: &str,
    ) -> Result<(), StoreError> {
        let mut committed = Ok(());
        if !state.is_in_sync {
            let plan = self.plan_writes(state, stored, wanted, session).await?;
            if self.noop {
                self.report_dry_run(stored, plan);
            } else {
                committed = self.commit_plan(state, plan, guard, None).await;
            }
            state.is_in_sync = committed.is_ok();
        }

        // A new lease comes second, because it would revive the expired versions of the exports.
        let leased = self.lease_lifetimes(state, stored, wanted, guard).await;
        committed.and(leased)
    }

    /// Compares the wanted exports with the store.
    pub(super) async fn plan_writes(
        &self,
        state: &mut PublisherState,
        stored: &OwnRecords,
        wanted: &[WantedExport],
        session: &str,
    ) -> Result<PublishPlan, StoreError> {
        let chunks = match &state.chunks {
            Some(chunks) => chunks,
            None => state.chunks.insert(self.list_stored_chunks().await?),
        };
        let stored = StoredExports {
            bodies: chunks.clone(),
            forbidden: self.missing_permissions(state),
            ..stored.exports.clone()
        };
        let session = Session { at: Some(unix_now()), ..self.me.session(session) };
        Ok(plan(&self.host, &stored, wanted, &session))
    }

    async fn list_stored_chunks(&self) -> Result<StoredChunks, StoreError> {
        let listing = with_timeout(self.store.keys(&keys::bodies_prefix(&self.host))).await?;
        let mut chunks = StoredChunks::new();
        for entry in listing.entries {
            if let Some((digest, number)) = keys::chunk_of(&self.host, &entry.key) {
                chunks.entry(digest).or_default().insert(number);
            }
        }
        Ok(chunks)
    }

    /// Explains for each forbidden topic why the store rejects this host's writes to it.
    fn missing_permissions(&self, state: &PublisherState) -> BTreeMap<ExportTopic, MissingRight> {
        let mut missing = BTreeMap::new();
        for topic in state.forbidden.iter() {
            let settings = self.operator_settings.borrow();
            let reason =
                ExportPermissions::new(&settings.policy, BTreeSet::new()).and_then(|permissions| {
                    permissions.check(&self.host, &settings.labels(&self.host), topic).err()
                });
            missing.insert(topic.clone(), reason.unwrap_or(MissingRight::NotGranted));
        }
        missing
    }

    /// Commits the transactions of a plan, and reports the result. If `put_presence` is given, the
    /// last transaction also marks this host as online.
    pub(super) async fn commit_plan(
        &self,
        state: &mut PublisherState,
        plan: PublishPlan,
        guard: &Compare,
        put_presence: Option<Op>,
    ) -> Result<(), StoreError> {
        let PublishPlan { bodies, mut txns, mut garbage, put, deleted, exports, .. } = plan;
        if let Some(put_presence) = put_presence {
            let mut last = txns.pop().unwrap_or_default();
            last.then.push(put_presence);
            txns.push(last);
            // The `garbage` transactions run last and delete unused data. They would fail, because
            // `guard` no longer holds once the presence record is written.
            garbage.clear();
        }

        // The chunks of large exports come before the records that refer to them.
        for txn in bodies.into_iter().chain(txns).chain(garbage) {
            self.commit_transaction(state, txn, guard).await?;
        }
        if put + deleted > 0 {
            tracing::info!(
                "exports updated: {put} written, {deleted} withdrawn, {exports} in total"
            );
        }

        let missing = self.missing_permissions(state);
        state.report = PublishView {
            exports,
            stays: plan.stays,
            problems: plan.messages.len(),
            messages: plan.messages,
            retrying: missing.values().any(|reason| *reason == MissingRight::NotGranted),
            refused: Refused::These(plan.refused),
        };
        // After a rejection, only the last write of a step shows that the store accepts writes.
        if state.refusal.is_none() {
            self.update_view(state.report.clone());
        }
        Ok(())
    }

    /// Commits one transaction, on condition that `guard` holds.
    async fn commit_transaction(
        &self,
        state: &mut PublisherState,
        mut txn: Txn,
        guard: &Compare,
    ) -> Result<(), StoreError> {
        // A large upload can take longer than a short lifetime.
        state.lifetimes.refresh(&*self.store, &self.host).await?;

        txn.when.push(guard.clone());
        let ops = txn.then.clone();
        let result = with_timeout(self.store.txn(txn)).await;

        if let Err(StoreError::Refused(Rejection::PermissionDenied(why))) = &result {
            let has_new_forbidden_topic =
                state.forbidden.find(&*self.store, &self.host, &ops).await?;
            if has_new_forbidden_topic {
                // The next plan leaves those topics out, so this is no reason to pause.
                return Err(StoreError::Unavailable(why.clone()));
            }
        }
        let committed = result?;
        if !committed.applied {
            // Another process has written to the store. The follower will report what it changed.
            return Err(StoreError::Unavailable(
                "another process changed this host's exports at the same time".to_owned(),
            ));
        }

        state.record_writes(&self.host, &ops, committed.revision);
        for event in ops.iter().filter_map(export_event) {
            journal::record(event);
        }
        Ok(())
    }

    /// Some exports stay published for a set time after this host goes offline. This method creates
    /// a lease for each of those lifetimes.
    async fn lease_lifetimes(
        &self,
        state: &mut PublisherState,
        stored: &OwnRecords,
        wanted: &[WantedExport],
        guard: &Compare,
    ) -> Result<(), StoreError> {
        let mut durations = BTreeSet::new();
        for export in wanted {
            // An export that is not ready keeps its stored version, and that version's lifetime.
            let is_waiting = export.awaits.is_some() || matches!(export.sealing, Sealing::Waits(_));
            let mut life = export.life;
            if is_waiting
                && let Some(record) = stored.exports.records.get(&export.address(&self.host))
            {
                life = record.life;
            }
            for life in [life, life.in_checksum()] {
                if let Life::For(seconds) = life {
                    durations.insert(seconds);
                }
            }
        }
        let has_lifetimes = !durations.is_empty() || !stored.lifetimes.is_empty();
        if self.noop || !has_lifetimes {
            return Ok(());
        }

        let may_have_leftovers = !state.is_in_sync || state.forbidden.iter().next().is_some();
        let Publisher { store, host, .. } = self;
        let existing = &stored.lifetimes;
        state.lifetimes.keep(store, host, existing, &durations, may_have_leftovers, guard).await
    }
}

/// The event for a write to the record of an export. It has the name, never the content.
fn export_event(op: &Op) -> Option<Event> {
    let (key, action) = match op {
        Op::Put { key, .. } => (key, Action::Published),
        Op::Delete { key } => (key, Action::Withdrawn),
    };
    let keys::Key::Record(address) = keys::parse(key)? else { return None };
    let export = format!("{}[{}]", address.kind, address.name);
    Some(Event::new(Kind::Export, action, &export, format!("{export} {}", word(&action))))
}
